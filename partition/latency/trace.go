package latency

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Cause is something that a request waits for.
type Cause struct {
	What    string // completes the phrase "waited for ..."; never contains a key
	Primary string // the node that was to execute the request, if it got that far
	Stage   Stage
}

// Stage says where a request waits.
type Stage uint8

const (
	AtEntry   Stage = iota // at the node that received the request, outside any call
	InCall                 // in a call to a primary, for its whole duration
	AtPrimary              // at the primary; this time is part of an InCall wait
)

// Lock describes the wait of a request whose key is locked by a transaction. It is a value for Cause.What.
const Lock = "the lock of another transaction"

// Unexplained is the Cause.What for the time that no recorded wait accounts for.
const Unexplained = "its client, or its own work"

// Wait is the total time that a request has waited for one cause.
type Wait struct {
	Cause
	Took  time.Duration
	until time.Time
}

// maxWaits bounds the memory of a Trace. Further causes are not recorded.
const maxWaits = 64

// Trace is the context of a request, and collects its waits. It is safe for concurrent use.
type Trace struct {
	context.Context

	mu    sync.Mutex
	waits []Wait
}

type traceKey struct{}

// Value implements context.Context.
func (t *Trace) Value(key any) any {
	if key == (traceKey{}) {
		return t
	}
	return t.Context.Value(key)
}

// Record adds a wait that ends now to the Trace in ctx, if there is one. Overlapping waits for the same cause, as among
// the operations of a batch, count once.
func Record(ctx context.Context, cause Cause, since time.Time) {
	t, ok := ctx.Value(traceKey{}).(*Trace)
	if !ok {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	i := slices.IndexFunc(t.waits, func(w Wait) bool { return w.Cause == cause })
	switch {
	case i >= 0:
		w := &t.waits[i]
		w.Took += min(now.Sub(since), now.Sub(w.until))
		w.until = now
	case len(t.waits) < maxWaits:
		t.waits = append(t.waits, Wait{Cause: cause, Took: now.Sub(since), until: now})
	}
}

// Reset forgets the waits, so that the Trace can serve the next request.
func (t *Trace) Reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waits = nil
}

func (t *Trace) Waits() []Wait {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.waits)
}

// Longest returns the wait that explains most of the time that the request took.
func (t *Trace) Longest(took time.Duration) Wait {
	waits := t.Waits()
	rest := Wait{What: Unexplained, Took: took}
	explained := make(map[string]time.Duration) // by primary
	for _, w := range waits {
		if w.Stage == AtPrimary {
			explained[w.Primary] += w.Took
		} else {
			rest.Took -= w.Took
		}
	}

	longest := rest
	for _, w := range waits {
		if w.Stage == InCall {
			w.Took -= explained[w.Primary]
		}
		if w.Took > longest.Took {
			longest = w
		}
	}
	return longest
}

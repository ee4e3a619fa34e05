// Package lincheck checks that the keys of a hash table are linearizable registers.
//
//	history.go  what clients asked and were told, and the check of it
//	model.go    the register that histories are checked against
//	explain.go  what is wrong with a history, in words
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package lincheck

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// History has the requests of clients and their answers. It is safe for concurrent use.
type History struct {
	// Lifetime may be replaced before the history is checked, if clocks run fast or slow.
	Lifetime Lifetime

	start time.Time

	mu           sync.Mutex
	byKey        map[string][]porcupine.Operation
	size         int
	unknown      int // operations whose outcome is not known
	clockOutages []span
}

// NewHistory begins a history now.
func NewHistory() *History {
	return &History{Lifetime: defaultLifetime, start: time.Now(), byKey: make(map[string][]porcupine.Operation)}
}

// Now returns the time since the history began.
func (h *History) Now() time.Duration { return time.Since(h.start) }

// Record adds an operation that began at called, a time of Now, and ends now. If its outcome is unknown, it
// has no end, because it may take effect at any time, or never. A read without an answer has no information,
// and is not recorded.
func (h *History) Record(client int, in Input, out Output, called time.Duration) {
	if out.Unknown && in.Kind == Read {
		return
	}
	if in.waitTimedOut(out) {
		called += in.Wait
	}
	op := porcupine.Operation{ClientId: client, Input: in, Output: out, Call: int64(called), Return: int64(h.Now())}
	h.mu.Lock()
	defer h.mu.Unlock()
	if out.Unknown {
		op.Return = math.MaxInt64
		h.unknown++
	}
	h.size++
	h.byKey[in.Key] = append(h.byKey[in.Key], op)
}

// Size returns the number of operations, and how many of them have an unknown outcome.
func (h *History) Size() (all, unknown int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.size, h.unknown
}

// Keys returns the keys that were used, sorted.
func (h *History) Keys() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Sorted(maps.Keys(h.byKey))
}

// operations returns the history of a key so far.
func (h *History) operations(key string) []porcupine.Operation {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.byKey[key])
}

// Fault is a key whose history does not fit a register, or was too hard to check.
type Fault struct {
	Key     string
	Unsure  bool // too hard to check
	history *History
}

func (f Fault) String() string {
	if f.Unsure {
		return f.Key + ": its history is too hard to judge"
	}
	return fmt.Sprintf("%s: no register can have this history:\n%s", f.Key, f.history.Explain(f.Key))
}

// Check checks the history of each key. It must be called when no operation is under way.
func (h *History) Check() ([]Fault, error) {
	const timeout = 60 * time.Second // for one key; a correct history takes milliseconds
	var faults []Fault
	for _, key := range h.Keys() {
		events, err := prepare(h.operations(key), h.expiryOf)
		if err != nil {
			return faults, err
		}
		if verdict := porcupine.CheckOperationsTimeout(model, events, timeout); verdict != porcupine.Ok {
			faults = append(faults, Fault{Key: key, Unsure: verdict == porcupine.Unknown, history: h})
		}
	}
	return faults, nil
}

// Dump writes every operation as a line of JSON, key by key.
func (h *History) Dump(w io.Writer) error {
	out := json.NewEncoder(w)
	for _, key := range h.Keys() {
		for _, op := range h.operations(key) {
			if err := out.Encode(op); err != nil {
				return err
			}
		}
	}
	return nil
}

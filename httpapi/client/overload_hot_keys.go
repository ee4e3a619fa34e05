package client

import (
	"sync"

	"pipelinedht/partition/failpoint"
)

// While transactions lock a key, calls for that key queue at its primary, and are slow even if the node is idle. So
// each hot key gets its own concurrency limiter. Its calls then neither occupy the node's limiter nor reduce its limit.

// hotKeyCalls is how many calls in flight make a key hot. It is well below minLimit, and rarely reached by chance.
const hotKeyCalls = 4

// hotKeys counts the calls at one node by key.
type hotKeys struct {
	mu    sync.Mutex
	byKey map[string]keyLoad
	calls int // calls in flight, for any keys
}

type keyLoad struct {
	calls   int      // calls in flight, excluding those queued in a limiter
	limiter *limiter // nil unless the key is hot; it stays hot until calls is 0
}

func (h *hotKeys) inFlight() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.calls
}

// limiterFor returns the limiter of the first hot key in keys, or nil.
func (h *hotKeys) limiterFor(keys []string) *limiter {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range keys {
		if w := h.byKey[key].limiter; w != nil {
			return w
		}
	}
	return nil
}

// add adds calls, which may be negative, to each key's count. It reports whether any key was hot before or after the
// change.
func (h *hotKeys) add(keys []string, calls int) (isHot bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls += calls
	for _, key := range keys {
		load := h.byKey[key]
		load.calls += calls
		if load.calls >= hotKeyCalls && load.limiter == nil && !failpoint.On(failpoint.OneWindow) {
			load.limiter = &limiter{isForKey: true, limit: initialLimit}
		}
		isHot = isHot || load.limiter != nil

		if load.calls == 0 {
			delete(h.byKey, key)
		} else {
			h.byKey[key] = load
		}
	}
	return isHot
}

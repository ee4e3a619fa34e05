package client

import (
	"sync"

	"pipelinedht/partition/failpoint"
)

// Calls for one key take turns at its primary while transactions lock it. That makes them late however idle the node is.
// So they get a window of their own, where they neither take the places of other calls nor narrow their window.

// hotAt is how many calls in flight make a key hot. It is well below minWindow, and rarely reached by chance.
const hotAt = 4

// hotKeys counts the calls at one node by key.
type hotKeys struct {
	mu    sync.Mutex
	byKey map[string]keyLoad
}

type keyLoad struct {
	calls  int     // that a window has admitted
	window *window // nil unless the key is hot, which it stays until it has no calls
}

// windowFor returns the window of the first of the keys that is hot, or nil.
func (h *hotKeys) windowFor(keys []string) *window {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range keys {
		if w := h.byKey[key].window; w != nil {
			return w
		}
	}
	return nil
}

// add changes the count of each key, and reports whether any is hot, or has been until now.
func (h *hotKeys) add(keys []string, calls int) (isHot bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range keys {
		load := h.byKey[key]
		load.calls += calls
		if load.calls >= hotAt && load.window == nil && !failpoint.On(failpoint.OneWindow) {
			load.window = &window{isForKey: true, size: openWindow}
		}
		isHot = isHot || load.window != nil

		if load.calls == 0 {
			delete(h.byKey, key)
		} else {
			h.byKey[key] = load
		}
	}
	return isHot
}

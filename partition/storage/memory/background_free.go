package memory

import "time"

// Walking through the million records of a copy that was moved away takes a second, and clients would wait
// for it. So a map gives up a whole tree at once, and its records are dropped in the background: 256, a pause
// of 1 ms, and so on.
const (
	freeBatch    = 256
	freeInterval = time.Millisecond
)

// freeTree drops the records below n in the background. No map has them any more.
func (a *Arena) freeTree(n *node) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.detached = append(a.detached, n)
	if !a.freeing {
		a.freeing = true
		a.freeWG.Go(a.freeDetached)
	}
}

// freeDetached drops the records of detached trees until there are none.
func (a *Arena) freeDetached() {
	dropped := 0
	for {
		a.mu.Lock()
		if len(a.detached) == 0 {
			a.detached, a.freeing = nil, false
			a.mu.Unlock()
			return
		}
		n := a.detached[0]
		a.detached = a.detached[1:]
		a.mu.Unlock()
		n.walk(func(r ref) {
			a.free(r)
			if dropped++; dropped%freeBatch == 0 && !a.closing.Load() {
				time.Sleep(freeInterval)
			}
		})
	}
}

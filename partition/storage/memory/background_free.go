package memory

import "time"

// Freeing the million records of a dropped replica takes a second, during which clients would wait. So a map detaches
// the whole tree at once, and its records are freed in the background: freeBatch records every freeInterval.
const (
	freeBatch    = 256
	freeInterval = time.Millisecond
)

// freeTree frees the records below n in the background. No map or snapshot may refer to them.
func (a *Arena) freeTree(n *node) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.detached = append(a.detached, n)
	if !a.freeing {
		a.freeing = true
		a.freeWG.Go(a.freeDetached)
	}
}

// freeDetached frees the records of detached trees until none is left.
func (a *Arena) freeDetached() {
	dropped := 0
	for {
		a.mu.Lock()
		if len(a.detached) == 0 {
			a.detached = nil
			a.freeing = false
			a.mu.Unlock()
			return
		}
		n := a.detached[0]
		a.detached = a.detached[1:]
		a.mu.Unlock()

		n.walk(func(r ref) {
			a.free(r)
			dropped++
			if dropped%freeBatch == 0 && !a.closing.Load() {
				time.Sleep(freeInterval)
			}
		})
	}
}

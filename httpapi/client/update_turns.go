package client

import (
	"context"
	"sync"
	"time"
)

// updateTurns makes the Updates that conflict on a key retry one at a time. Of several concurrent attempts only one can
// succeed. So without turns, the cost of each success would grow with the backlog, and the backlog would never drain.
type updateTurns struct {
	mu    sync.Mutex
	byKey map[string]*keyTurns
}

type keyTurns struct {
	gate
	updates int // how many hold or await the gate; guarded by updateTurns.mu
}

// await waits for an Update's turn on key, unless key is empty. The caller must call endTurn. A turn also ends after
// maxConflictBackoff, because its Update may be waiting for another key, or inside the application's function.
func (u *updateTurns) await(ctx context.Context, key string, w *waiter) (endTurn func(), err error) {
	if key == "" {
		return func() {}, nil
	}

	turns := u.add(key, 1)
	if err := turns.enter(ctx, w); err != nil {
		u.add(key, -1)
		return nil, err
	}

	leave := func() {
		turns.leave()
		u.add(key, -1)
	}
	expiry := time.AfterFunc(maxConflictBackoff, leave)
	return func() {
		if expiry.Stop() {
			leave()
		}
	}, nil
}

func (u *updateTurns) add(key string, updates int) *keyTurns {
	u.mu.Lock()
	defer u.mu.Unlock()
	turns := u.byKey[key]
	if turns == nil {
		turns = new(keyTurns)
		u.byKey[key] = turns
	}

	turns.updates += updates
	if turns.updates == 0 {
		delete(u.byKey, key)
	}
	return turns
}

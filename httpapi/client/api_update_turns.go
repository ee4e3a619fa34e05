package client

import (
	"context"
	"slices"
	"sync"
	"time"
)

// updateTurns makes the Updates that conflict on a key retry one at a time. Of several concurrent attempts only one can
// succeed. So without turns, the cost of each success would grow with the backlog, and the backlog would never drain.
// New Updates of the key queue too, or else they would keep defeating the Update whose turn it is.
type updateTurns struct {
	mu    sync.Mutex
	byKey map[string]*keyTurns
}

type keyTurns struct {
	gate
	updates int // how many hold or await the gate; guarded by updateTurns.mu
}

// deferral ends an Update's first attempt before the commit, because other Updates are taking turns at key.
type deferral struct{ key string }

func (d deferral) Error() string { return "other updates are waiting for " + d.key }

// deferIfContended returns a deferral if changes modify a key that was read, and at which Updates are taking turns.
func (u *updateTurns) deferIfContended(read []string, changes []Op) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, o := range changes {
		if u.byKey[o.Key] != nil && modifies(o) && slices.Contains(read, o.Key) {
			return deferral{o.Key}
		}
	}
	return nil
}

// updateTurn is one Update's turn at a key. It expires after maxConflictBackoff, because the Update may be waiting for
// another key, or inside the application's function.
type updateTurn struct {
	turns   *updateTurns
	key     string // empty if the Update has no turn
	release func() // may be called after the turn has expired
	expires time.Time
}

// await does nothing while the Update has the turn at key. Otherwise it ends the turn, and waits for one at key, unless key
// is empty. If Updates kept retrying after their turns, the whole backlog would soon retry at once. The caller must call end.
func (t *updateTurn) await(ctx context.Context, key string, w *waiter) error {
	if key == t.key && time.Now().Before(t.expires) {
		return nil
	}
	t.end()
	if key == "" {
		return nil
	}

	u := t.turns
	turns := u.add(key, 1)
	if err := turns.enter(ctx, w); err != nil {
		u.add(key, -1)
		return err
	}

	leave := func() {
		turns.leave()
		u.add(key, -1)
	}
	t.key, t.expires = key, time.Now().Add(maxConflictBackoff)
	expiry := time.AfterFunc(maxConflictBackoff, leave)
	t.release = func() {
		if expiry.Stop() {
			leave()
		}
	}
	return nil
}

// hasWaiters reports whether the Update has a turn at a key that other Updates need too.
func (t *updateTurn) hasWaiters() bool {
	t.turns.mu.Lock()
	defer t.turns.mu.Unlock()
	turns := t.turns.byKey[t.key]
	return turns != nil && turns.updates > 1
}

func (t *updateTurn) end() {
	if t.key != "" {
		t.release()
		t.key = ""
	}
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

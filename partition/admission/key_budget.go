package admission

import (
	"context"
	"slices"
	"sync"
)

// maxDirectUsers is how many requests for one key may bypass KeyBudget.contended.
const maxDirectUsers = 2

// maxBacklog caps the slots for one key, however large the budget is. A larger node does not serve a hot key faster, so
// a longer backlog would only turn prompt rejections into timeouts with unknown outcomes.
const maxBacklog = 128

// KeyBudget is a Budget of slots for requests that queue for their keys at a primary, where they cannot be shed. The
// backlog of a hot key would take all slots of a plain Budget, and requests for other keys would time out behind it.
//
// So only the first few requests for each key ask for a slot directly. All others together may hold or await only a part
// of the slots, which leaves room beside the backlogs of several keys. It is safe for concurrent use.
type KeyBudget struct {
	// ShedsBacklog lets other Budgets shed the requests that queue behind a hot key, to free what those hold. Set it before
	// the first call of Admit.
	ShedsBacklog bool

	all, contended *Budget

	mu          sync.Mutex
	directUsers map[string]int // requests that have bypassed contended, by key; a key without any has no entry
}

// KeyHold is a request's slot in a KeyBudget.
type KeyHold struct {
	budget          *KeyBudget
	slot, contended *Hold
	directKeys      []string // nil if contended is set
}

// NewKeyBudget returns a KeyBudget in which the requests for one key can get perKey slots, up to maxBacklog. A quarter
// of perKey is added for other keys.
func NewKeyBudget(perKey int) *KeyBudget {
	return &KeyBudget{
		all:         NewBudget(perKey + perKey/4),
		contended:   NewBudget(max(min(perKey, maxBacklog)-maxDirectUsers, 1)),
		directUsers: make(map[string]int),
	}
}

// Admit acquires a slot for a request that uses the given distinct keys. It fails like Budget.Admit.
func (b *KeyBudget) Admit(ctx context.Context, keys []string) (h KeyHold, err error) {
	h.budget = b
	isDirect := b.tryUseDirectly(keys)
	if isDirect {
		h.directKeys = keys
	} else {
		h.contended = b.contended.TryAcquire(ctx, 1)
	}

	if !isDirect && h.contended == nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, Timeout) // for both queues together
		defer cancel()
		h.contended, err = b.awaitContended(ctx)
		if err != nil {
			return KeyHold{}, err
		}
	}

	h.slot, err = b.all.Admit(ctx, 1)
	if err != nil {
		h.Release()
		return KeyHold{}, err
	}
	return h, nil
}

func (b *KeyBudget) awaitContended(ctx context.Context) (*Hold, error) {
	if b.ShedsBacklog {
		var endWait func()
		ctx, endWait = Waiting(ctx)
		defer endWait()
	}
	return b.contended.Admit(ctx, 1)
}

// Usage describes all slots. It includes the requests that were rejected behind the backlog of a hot key.
func (b *KeyBudget) Usage() Usage {
	usage := b.all.Usage()
	usage.Rejected += b.contended.Usage().Rejected
	return usage
}

func (b *KeyBudget) tryUseDirectly(keys []string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.ContainsFunc(keys, func(key string) bool { return b.directUsers[key] == maxDirectUsers }) {
		return false
	}

	for _, key := range keys {
		b.directUsers[key]++
	}
	return true
}

// Release returns the slot. It must be called exactly once after Admit has succeeded.
func (h KeyHold) Release() {
	h.slot.Release()
	h.contended.Release()

	b := h.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range h.directKeys {
		b.directUsers[key]--
		if b.directUsers[key] == 0 {
			delete(b.directUsers, key)
		}
	}
}

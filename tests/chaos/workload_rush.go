package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// A node lets a contended key decide a transaction only if its own transactions compete for that key. The other clients
// spread their requests over the nodes, so they rarely cause that. A rush sends several transactions to one node at once.

// rush runs one rush of the bank, the lists or the idempotent counters.
func (w *workload) rush(rng *rand.Rand) {
	w.withRandomMember(rng, func(_ context.Context, m *member) {
		execute := func(t *lincheck.Txn) { _ = w.transact(m, t) } // t has the outcome
		switch rng.IntN(3) {
		case 0:
			w.rushBank(rng, execute)
		case 1:
			w.lists.Rush(rng, execute)
		default:
			w.rushCounters(rng, m)
		}

		if !w.hasHotKeyDecided.Load() { // a restart resets the metric, so the end of the run may be too late to read it
			w.hasHotKeyDecided.Store(harness.CheckHotKeysDecided(m.Node) == nil)
		}
	})
}

func (w *workload) rushBank(rng *rand.Rand, execute lincheck.Executor) {
	const transfers = 4
	var all sync.WaitGroup
	for i := range uint64(transfers) {
		rng := harness.Rand(rng.Uint64(), i)
		all.Go(func() { w.bank.Transfer(rng, execute) })
	}
	all.Wait()
}

// rushCounters increments each of rushCounters together with one hot counter. It sends every request twice at once, so
// the copies often choose different keys to decide them.
func (w *workload) rushCounters(rng *rand.Rand, m *member) {
	var all sync.WaitGroup
	for _, key := range rushCounters {
		inc := w.counters.begin(fmt.Sprintf("%016x", rng.Uint64()), key, pairedCounters[1])
		for range 2 {
			all.Go(func() { w.sendIncrement(m.sharedClient, inc) })
		}
	}
	all.Wait()
}

package chaos

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"pipelinedht/tests/harness"
)

const (
	// maxWatchDuration is how long a client watches before it closes the connection.
	maxWatchDuration = 10 * time.Second
	// mirrorTimeout is how long a client's copy may differ from the table after the last write.
	mirrorTimeout = 60 * time.Second
)

// runWatcher updates a client's copy by one feed after another, each from another node, until ctx ends. Between
// two feeds there is a pause.
func (w *workload) runWatcher(ctx context.Context, mirror *harness.Mirror, rng *rand.Rand) {
	for ctx.Err() == nil {
		w.withRandomMember(rng, func(allowed context.Context, m *member) {
			ctx, cancel := context.WithTimeout(ctx, time.Duration(rng.Int64N(int64(maxWatchDuration))))
			defer cancel()
			defer context.AfterFunc(allowed, cancel)()
			_ = mirror.Follow(ctx, m.sharedClient) // it breaks when the node is killed, or is about to leave
		})
		<-time.After(time.Duration(rng.Int64N(int64(maxWatchDuration / 4))))
	}
}

// awaitMirror waits until the clients who watch know every key that was written once until now. Judged in the
// end only, a feed could leave out a change, and a later reset could make up for it.
func (r *run) awaitMirror() bool {
	if len(r.workload.mirrors) == 0 {
		return true
	}
	var written []string
	for key, outcome := range r.workload.once.snapshot() {
		if outcome == acknowledged && strings.HasPrefix(key, oncePrefix) {
			written = append(written, key)
		}
	}
	err := harness.PollEvery(100*time.Millisecond, mirrorTimeout, func() error { return r.workload.mirrors[0].CheckContains(written) })
	if err != nil {
		r.violation("those who watch were not told everything: %v", err)
	}
	return err == nil
}

// checkMirrors checks that each client's copy is in the end what a reader sees. No feed may have told an older
// version of a key after a newer one.
func (r *run) checkMirrors() {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i, mirror := range r.workload.mirrors {
		wg.Go(func() { r.workload.runWatcher(ctx, mirror, harness.Rand(r.Seed, uint64(3000+i))) })
		err := harness.PollEvery(100*time.Millisecond, mirrorTimeout, func() error { return mirror.Compare(r.cluster.members[0].Client) })
		if err != nil {
			r.violation("those who watch do not know what a reader sees: %v", err)
		}
		events, resets, violations := mirror.Received()
		for _, text := range violations {
			r.violation("a feed: %s", text)
		}
		r.log("a feed has told %d events, %d of them resets", events, resets)
	}
}

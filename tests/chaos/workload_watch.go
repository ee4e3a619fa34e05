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
	// mirrorTimeout is how long a mirror (a client-side cache fed by a watch) may lag behind the last write.
	mirrorTimeout = 60 * time.Second
)

// runWatcher maintains a mirror until ctx is done. It watches through a random node for a while, pauses, and resumes
// through another.
func (w *workload) runWatcher(ctx context.Context, mirror *harness.Mirror, rng *rand.Rand) {
	for ctx.Err() == nil {
		w.withRandomMember(rng, func(allowed context.Context, m *member) {
			ctx, cancel := context.WithTimeout(ctx, time.Duration(rng.Int64N(int64(maxWatchDuration))))
			defer cancel()
			defer context.AfterFunc(allowed, cancel)()
			_ = mirror.Follow(ctx, m.sharedClient) // breaks when the node is killed or about to leave
		})
		<-time.After(time.Duration(rng.Int64N(int64(maxWatchDuration / 4))))
	}
}

// awaitMirror waits until the mirror has every write-once key that has been acknowledged so far. A check at the end of
// the run alone is not enough: a watch could miss a change, and a later reset would hide that.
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
		r.violation("a watcher has missed keys: %v", err)
	}
	return err == nil
}

// checkMirrors checks that each mirror converges to what a reader sees, and that no watch has delivered an older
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
			r.violation("a mirror differs from the listing: %v", err)
		}

		events, resets, violations := mirror.Received()
		for _, text := range violations {
			r.violation("a watch: %s", text)
		}
		r.log("a watcher received %d events, %d of them resets", events, resets)
	}
}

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
	// longestFeed is how long a client watches before it closes the connection.
	longestFeed = 10 * time.Second
	// sameWithin is how long a client's copy may differ from the table after the last write.
	sameWithin = 60 * time.Second
)

// follow updates a client's copy by one feed after another, each from another node, until ctx ends. Between
// two feeds there is a pause.
func (t *traffic) follow(ctx context.Context, copied *harness.Mirror, rng *rand.Rand) {
	for ctx.Err() == nil {
		t.visit(rng, func(stay context.Context, m *member) {
			ctx, hangUp := context.WithTimeout(ctx, time.Duration(rng.Int64N(int64(longestFeed))))
			defer hangUp()
			defer context.AfterFunc(stay, hangUp)()
			_ = copied.Follow(ctx, m.anybody) // it breaks when the node is killed, or is about to leave
		})
		<-time.After(time.Duration(rng.Int64N(int64(longestFeed / 4))))
	}
}

// awaitTold waits until the clients who watch know every key that was written once until now. Judged in the
// end only, a feed could leave out a change, and a later reset could make up for it.
func (r *run) awaitTold() bool {
	if len(r.traffic.copies) == 0 {
		return true
	}
	var written []string
	for key, fate := range r.traffic.once.all() {
		if fate == acknowledged && strings.HasPrefix(key, oncePrefix) {
			written = append(written, key)
		}
	}
	err := harness.PollEvery(100*time.Millisecond, sameWithin, func() error { return r.traffic.copies[0].CheckContains(written) })
	if err != nil {
		r.violation("those who watch were not told everything: %v", err)
	}
	return err == nil
}

// judgeCopies checks that each client's copy is in the end what a reader sees. No feed may have told an older
// version of a key after a newer one.
func (r *run) judgeCopies() {
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	defer following.Wait()
	defer cancel()
	for i, copied := range r.traffic.copies {
		following.Go(func() { r.traffic.follow(ctx, copied, harness.Rand(r.Seed, uint64(3000+i))) })
		err := harness.PollEvery(100*time.Millisecond, sameWithin, func() error { return copied.Compare(r.cluster.members[0].Client) })
		if err != nil {
			r.violation("those who watch do not know what a reader sees: %v", err)
		}
		events, resets, wrong := copied.Received()
		for _, text := range wrong {
			r.violation("a feed: %s", text)
		}
		r.log("a feed has told %d events, %d of them resets", events, resets)
	}
}

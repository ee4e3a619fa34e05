package chaos

import (
	"context"
	"slices"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/notify"
	"pipelinedht/tests/clients"
)

const (
	crowdPrefix = "crowd-"
	// crowdCalls is how many calls each caller makes before the crowd moves on to new keys.
	crowdCalls     = 8
	crowdThinkTime = 600 * time.Millisecond
	// crowdTimeout ends a run whose calls a fault holds up.
	crowdTimeout = 8 * time.Second
)

// runCrowd lets hundreds of callers share one Go client, which merges their calls. The client is replaced only when the
// addresses of the open nodes change. checkRegisters checks the history.
func (w *workload) runCrowd(ctx context.Context, c *clients.Client) {
	var shared *client.Client
	var known []string
	for notify.Sleep(ctx, failureBackoff) {
		w.withOpenMembers(ctx, func(ctx context.Context, addresses []string) {
			if len(addresses) < 2 { // a client with one address would follow its node out of the cluster
				return
			}
			if !slices.Equal(addresses, known) {
				known = addresses
				shared = client.New(addresses[0], addresses[1:]...)
				context.AfterFunc(w.ctx, shared.Close)
			}
			w.crowd.Run(ctx, shared, c.Rand.Uint64(), crowdCalls)
		})
	}
}

// withOpenMembers calls f with the nodes that are open to clients. Its context ends when one of them is about to leave.
func (w *workload) withOpenMembers(ctx context.Context, f func(ctx context.Context, addresses []string)) {
	w.mu.Lock()
	members := slices.Clone(w.members)
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, crowdTimeout)
	defer cancel()

	var addresses []string
	for _, m := range members {
		done, ok := m.tryAcquire()
		if !ok {
			continue
		}
		defer done()
		defer context.AfterFunc(m.allowed, cancel)()
		addresses = append(addresses, m.addressViaProxy())
	}
	f(ctx, addresses)
}

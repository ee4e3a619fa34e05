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
	// crowdTimeout bounds one round of calls, which a fault may block.
	crowdTimeout = 8 * time.Second
)

// runCrowd runs hundreds of callers on one Go client, which multiplexes their calls. The client is replaced only when
// the set of usable node addresses changes. checkRegisters checks the history.
func (w *workload) runCrowd(ctx context.Context, c *clients.Client) {
	var shared *client.Client
	var known []string
	for notify.Sleep(ctx, failureBackoff) {
		w.withOpenMembers(ctx, func(ctx context.Context, addresses []string) {
			if len(addresses) < 2 { // a client with a single address would keep using a node that has left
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

// withOpenMembers calls f with the addresses of the nodes that clients may use. f's context is cancelled when one of
// those nodes is about to leave, or after crowdTimeout.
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

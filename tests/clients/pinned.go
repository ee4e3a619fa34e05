package clients

import (
	"context"
	"fmt"
	"sync"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// StartPinned starts two register clients for each node. They keep using their node even while it is down, so requests
// may fail. The returned function stops the clients and checks that the history is linearizable.
func StartPinned(t harness.T, nodes []*harness.Node) (verify func()) {
	t.Helper()
	history := lincheck.NewHistory()
	seed := soak.Seed(t)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup

	for id := range 2 * len(nodes) {
		client := harness.NewClient(nodes[id/2].Address())
		rng := harness.Rand(seed, uint64(id))
		running.Go(func() {
			defer client.Close()
			tags := make(map[string]string) // the last ETag seen for each key
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("register-%02d", rng.IntN(registerKeys))
				in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of client %d", n, id))
				reply, outcome, err := harness.Send(history, id, client, in)
				if outcome == harness.Invalid {
					t.Errorf("%v", err)
				}
				if reply.Tag != "" {
					tags[key] = reply.Tag
				}
				time.Sleep(5 * time.Millisecond)
			}
		})
	}

	stop := func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return func() {
		t.Helper()
		awaitOutcomes(t, history, 200) // so that the history covers the state after the last fault
		stop()
		harness.CheckHistory(t, history)
	}
}

// awaitOutcomes waits until the history has gained the given number of operations with a known outcome.
func awaitOutcomes(t harness.T, history *lincheck.History, more int) {
	t.Helper()
	known := func() int {
		all, unknown := history.Size()
		return all - unknown
	}
	want := known() + more
	harness.Await(t, time.Minute, "clients make progress", func() error {
		if got := known(); got < want {
			return fmt.Errorf("%d operations of %d", got, want)
		}
		return nil
	})
}

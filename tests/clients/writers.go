package clients

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/tests/harness"
)

// Writers runs clients that each write increasing numbers to their own key, through all nodes in turn.
type Writers struct {
	all     [6]writer
	stopped atomic.Bool
	acks    atomic.Int64
	running sync.WaitGroup
}

// writer is the state of one client. Only its goroutine may access the fields until Stop returns.
type writer struct {
	key          string
	acknowledged int // the last number that was acknowledged
	attempted    int // the last number that was sent, whatever the outcome
}

// StartWriters starts the clients. Different values of round use different keys.
func StartWriters(nodes []*harness.Node, round int) *Writers {
	w := new(Writers)
	clients := make([]*harness.Client, len(nodes))
	for i, n := range nodes {
		clients[i] = n.Client
	}

	for i := range w.all {
		one := &w.all[i]
		one.key = fmt.Sprintf("counter-%d-%d", round, i)
		w.running.Go(func() {
			for turn := i; !w.stopped.Load(); turn++ {
				one.attempted++
				if err := clients[turn%len(clients)].Put(one.key, strconv.Itoa(one.attempted)); err == nil {
					one.acknowledged = one.attempted
					w.acks.Add(1)
				}
			}
		})
	}
	return w
}

// AwaitAcknowledged waits until the given number of additional writes have been acknowledged.
func (w *Writers) AwaitAcknowledged(t harness.T, more int64) {
	t.Helper()
	want := w.acks.Load() + more
	harness.Await(t, 30*time.Second, "writes are acknowledged", func() error {
		if n := w.acks.Load(); n < want {
			return fmt.Errorf("%d of %d are", n, want)
		}
		return nil
	})
}

// Stop stops the clients and waits for them.
func (w *Writers) Stop() {
	w.stopped.Store(true)
	w.running.Wait()
}

// Verify checks that each counter is between its last acknowledged and its last attempted value, and returns the
// current values.
func (w *Writers) Verify(t harness.T, nodes []*harness.Node) harness.Pairs {
	t.Helper()
	pairs := make(harness.Pairs)
	for i := range w.all {
		one := &w.all[i]
		value, found, err := nodes[i%len(nodes)].Get(one.key)
		harness.Must(t, err)
		if !found && one.acknowledged == 0 {
			continue // this client never completed a write
		}

		got, err := strconv.Atoi(value)
		if err != nil || got < one.acknowledged || got > one.attempted {
			t.Errorf("%s: got %q, want a number from %d (acknowledged) to %d (tried)", one.key, value, one.acknowledged, one.attempted)
		}
		pairs[one.key] = value
	}
	return pairs
}

package client_test

import (
	"bytes"
	"context"
	"iter"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// detectionTime is enough for a request to wait a second, and for its probe to fail.
const detectionTime = 3500 * time.Millisecond

type clientCall func(context.Context, *client.Client) error

func errorOf[T any](_ T, err error) error { return err }

func firstError[T any](results iter.Seq2[T, error]) error {
	for _, err := range results {
		return err
	}
	return nil
}

func callGet(ctx context.Context, c *client.Client) error { return errorOf(c.Get(ctx, "k")) }

func callWait(ctx context.Context, c *client.Client) error { return errorOf(c.Wait(ctx, "k", 0)) }

func callLock(ctx context.Context, c *client.Client) error {
	return errorOf(c.Lock(ctx, "k", time.Hour))
}

func callPut(ctx context.Context, c *client.Client) error {
	return errorOf(c.Put(ctx, "k", nil, client.PutOptions{}))
}

func callAdd(ctx context.Context, c *client.Client) error {
	return errorOf(c.Increment(ctx, "k", 1, client.AddOptions{}))
}

func callBatch(ctx context.Context, c *client.Client) error {
	return firstError(c.Batch(ctx, slices.Values([]record.Operation{{Key: "k"}})))
}

func gets(keys ...string) iter.Seq[record.Operation] {
	var operations []record.Operation
	for _, key := range keys {
		operations = append(operations, record.Operation{Op: "get", Key: key})
	}
	return slices.Values(operations)
}

func callGets(ctx context.Context, c *client.Client) error {
	return firstError(c.Batch(ctx, gets("k")))
}

// forEachCall runs a test for each of the calls, with machines of its own.
func forEachCall(t *testing.T, calls map[string]clientCall, test func(*testing.T, *machines, clientCall)) {
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) { test(t, m, call) })
		})
	}
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// freezeAtNextKey lets the machine respond until a request for keys arrives.
func (m *machine) freezeAtNextKey() {
	m.set(behavior{keys: func(_ http.ResponseWriter, r *http.Request) {
		m.set(behavior{frozen: true})
		<-r.Context().Done()
	}})
}

func TestRetryableCallFailsOverFromFrozenNode(t *testing.T) {
	calls := map[string]clientCall{
		"get": callGet, "wait": callWait, "add": callAdd, "lock": callLock, "gets": callGets,
		"list":  func(ctx context.Context, c *client.Client) error { return firstError(c.List(ctx, client.Listing{})) },
		"watch": func(ctx context.Context, c *client.Client) error { return firstError(c.Watch(ctx, client.Watching{})) },
		"renew": func(ctx context.Context, c *client.Client) error {
			return c.Renew(ctx, "k", time.Minute, client.Condition{IfVersion: new(client.Version(7))})
		},
	}
	forEachCall(t, calls, func(t *testing.T, m *machines, call clientCall) {
		c := m.clientAtA()
		m.a.freezeAtNextKey()

		mustSucceed(t, call(m.within(detectionTime+time.Second), c))
	})
}

func TestBackupAndRestoreFailOverFromFrozenNodeAfterProbe(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.c.freezeAtNextKey()
		var file bytes.Buffer
		mustSucceed(t, errorOf(c.BackupWith(m.within(detectionTime), &file, viewless)))

		backup, err := client.OpenBackup(bytes.NewReader(file.Bytes()))
		mustSucceed(t, err)
		time.Sleep(detectionTime) // let cached probe results expire
		m.a.freezeAtNextKey()
		mustSucceed(t, firstError(c.Restore(m.within(detectionTime), backup, client.Restoring{})))
	})
}

func TestWatchFailsOverFromFrozenNodeToDiscoveredNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		time.AfterFunc(10*time.Second, func() { m.a.set(behavior{frozen: true}) })

		for e, err := range m.network.Client(m.a.address).Watch(m.within(15*time.Second), client.Watching{}) {
			mustSucceed(t, err)
			if e.ID == m.c.address {
				break
			}
		}
	})
}

func TestIdleWatchLeavesSlowNodeOnlyForHealthyNode(t *testing.T) {
	busy := func(w http.ResponseWriter, r *http.Request) {
		for r.Context().Err() == nil {
			w.Write([]byte(`{"event":"synced","id":"X-1"}` + "\n"))
			http.NewResponseController(w).Flush()
			select {
			case <-r.Context().Done():
			case <-time.After(300 * time.Millisecond):
			}
		}
	}

	for name, c := range map[string]struct {
		own, other behavior
		handling   time.Duration // time that the caller spends on each event
		moves      int
	}{
		"other is well":   {own: behavior{bypassed: true}, moves: 1},
		"own is well":     {},
		"other is sick":   {own: behavior{bypassed: true}, other: behavior{bypassed: true}},
		"other is frozen": {own: behavior{bypassed: true}, other: behavior{frozen: true}},
		"events flow":     {own: behavior{bypassed: true, keys: busy}},
		"caller is slow":  {own: behavior{bypassed: true, keys: busy}, handling: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, func(t *testing.T, m *machines) {
				m.a.set(c.own)
				m.c.set(c.other)

				for range m.network.Client(m.a.address).Watch(m.within(10*time.Second), client.Watching{}) {
					time.Sleep(c.handling)
				}

				m.a.expect(t, "/db", 1)
				m.c.expect(t, "/db", c.moves)
			})
		})
	}
}

func TestIdleWatchMovesToNodeThatRecoveredFromSlowness(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		m.a.set(behavior{bypassed: true})
		m.c.set(behavior{bypassed: true})
		time.AfterFunc(5*time.Second, func() { m.c.set(behavior{}) })

		for e, err := range m.network.Client(m.a.address).Watch(m.within(10*time.Second), client.Watching{}) {
			mustSucceed(t, err)
			if e.ID == m.c.address {
				break
			}
		}
	})
}

func TestOnlyNewWritesFailOverWhileNonRetryableWriteHangs(t *testing.T) {
	forEachCall(t, map[string]clientCall{"put": callPut, "batch": callBatch}, func(t *testing.T, m *machines, call clientCall) {
		c := m.clientAtA()
		m.a.set(behavior{delay: 20 * time.Second})
		first := make(chan error, 1)
		go func() { first <- call(t.Context(), c) }()
		time.Sleep(detectionTime)

		mustSucceed(t, call(m.within(time.Millisecond), c))
		mustSucceed(t, <-first)
		m.a.expect(t, "/db", 1)
		m.b.expect(t, "/db", 1)
	})
}

func TestWriteFailsOverWhenDialHangs(t *testing.T) {
	forEachCall(t, map[string]clientCall{"put": callPut, "batch": callBatch}, func(t *testing.T, m *machines, call clientCall) {
		c := m.clientAtA()
		c.Close()
		m.network.Unplug(m.a.address)

		mustSucceed(t, call(m.within(detectionTime), c))
	})
}

func TestCallsWaitingForBusyNodeShareProbes(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(behavior{work: 10 * time.Second})

		var readers sync.WaitGroup
		for range 20 {
			readers.Go(func() { m.read(c, 1) })
		}
		readers.Wait()
		time.Sleep(time.Minute)

		m.a.expect(t, "/healthz", 5)
		m.b.expect(t, "/", 0)
	})
}

func TestNodeIsNotProbedWhileItRespondsToOtherCalls(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		go func() {
			for range c.Watch(t.Context(), client.Watching{}) {
			}
		}()

		m.read(c, 90)

		m.a.expect(t, "/healthz", 0)
	})
}

func TestCallWaitsIfNoOtherNodeResponds(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		m.a.set(behavior{delay: 10 * time.Second})
		m.b.set(behavior{frozen: true})

		m.read(c, 1)

		m.a.expect(t, "/db", 1)
		m.b.expect(t, "/db", 0)
	})
}

func TestNextCallUsesAnotherNodeAfterTimeout(t *testing.T) {
	const timeout = 50 * time.Millisecond
	calls := map[string]clientCall{"get": callGet, "put": callPut, "add": callAdd, "batch": callBatch}
	forEachCall(t, calls, func(t *testing.T, m *machines, call clientCall) {
		used, unused := m.clientAtA(), m.network.Client(m.a.address, m.b.address)
		m.a.set(behavior{frozen: true})

		for _, c := range []*client.Client{used, unused} {
			if call(m.within(timeout), c) == nil {
				t.Fatal("the first call did not go to the frozen node")
			}
			mustSucceed(t, call(m.within(timeout), c))
		}
	})
}

func TestLongPollsWithShortTimeoutFailOverOnlyFromFrozenNode(t *testing.T) {
	withMachines(t, func(t *testing.T, m *machines) {
		c := m.clientAtA()
		poll := func() (err error) {
			for range 10 {
				ctx, cancel := context.WithTimeout(t.Context(), 600*time.Millisecond)
				err = callWait(ctx, c)
				cancel()
			}
			return err
		}

		m.a.set(behavior{work: time.Minute})
		expectKind(t, "wait", poll(), context.DeadlineExceeded)
		m.b.expect(t, "/", 0)

		m.a.set(behavior{frozen: true})
		mustSucceed(t, poll())
	})
}

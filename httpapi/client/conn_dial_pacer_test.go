package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/tests/pipenet"
)

// handshakeNode is a fake node with TLS and without multiplexing, which counts its handshakes.
type handshakeNode struct {
	client *Client
	// These functions simulate the duration of each step. A test replaces them before its first call.
	connect, request func()
	handshake        func(number int32)

	handshakes, resumed, open atomic.Int32
}

func withHandshakeNode(t *testing.T, test func(t *testing.T, n *handshakeNode)) {
	certified := httptest.NewTLSServer(nil) // only provides a certificate for example.com
	certified.Close()
	roots := x509.NewCertPool()
	roots.AddCert(certified.Certificate())

	synctest.Test(t, func(t *testing.T) {
		n := &handshakeNode{client: New("https://example.com:1"), connect: func() {}, request: func() {}, handshake: func(int32) {}}
		config := &tls.Config{Certificates: certified.TLS.Certificates}
		config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
			n.handshake(n.handshakes.Add(1))
			return nil, nil
		}
		listener := pipenet.NewListener()
		server := &http.Server{Handler: n, ConnState: n.countOpen, ErrorLog: log.New(io.Discard, "", 0)}
		go server.Serve(tls.NewListener(listener, config))

		p := n.client.cluster.pool
		p.transport.TLSClientConfig.RootCAs = roots
		p.transport.DialContext = p.counted(func(context.Context, string, string) (net.Conn, error) {
			n.connect()
			return listener.Connect(), nil
		})

		defer server.Close()
		defer time.Sleep(time.Hour) // let handshakes finish, and idle connections close
		test(t, n)
	})
}

func (n *handshakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.TLS.DidResume {
		n.resumed.Add(1)
	}
	n.request()
	w.Header().Set("ETag", `"1"`)
}

func (n *handshakeNode) countOpen(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		n.open.Add(1)
	case http.StateClosed:
		n.open.Add(-1)
	}
}

// offerGets starts a Get at each interval for the given time. The counter is final one timeout after it returns.
func offerGets(c *Client, interval, length, timeout time.Duration) (failed *atomic.Int32) {
	failed = new(atomic.Int32)
	for i := range length / interval {
		go func() {
			if getWithin(c, fmt.Sprint(int(i)), timeout) != nil {
				failed.Add(1)
			}
		}()
		time.Sleep(interval)
	}
	return failed
}

func TestCallsOverTLSRecoverFromStallWithFewHandshakes(t *testing.T) {
	for _, disableMux := range []bool{false, true} {
		withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
			const interval, timeout = 10 * time.Millisecond, 250 * time.Millisecond
			cpu := make(chan struct{}, 1)
			work := func(d time.Duration) {
				cpu <- struct{}{}
				time.Sleep(d)
				<-cpu
			}
			n.request = func() { work(interval * 4 / 10) }
			n.handshake = func(int32) { work(2 * interval) }
			n.client.DisableMerging = disableMux

			go work(2 * time.Second)
			offerGets(n.client, interval, 4*time.Second, timeout)
			failed := offerGets(n.client, interval, time.Second, timeout)
			time.Sleep(timeout)

			if failed.Load() > 0 || n.handshakes.Load() > 34 {
				t.Errorf("DisableMerging %t: %d calls failed after the stall, with %d handshakes", disableMux, failed.Load(), n.handshakes.Load())
			}
		})
	}
}

func TestCallsToDistantNodeRecoverFromStall(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		const interval, timeout, roundTrip = 10 * time.Millisecond, 250 * time.Millisecond, 20 * time.Millisecond
		cpu := make(chan struct{}, 1)
		work := func(d time.Duration) {
			cpu <- struct{}{}
			time.Sleep(d)
			<-cpu
			time.Sleep(roundTrip)
		}
		n.connect = func() { time.Sleep(roundTrip) }
		n.request = func() { work(interval * 4 / 10) }
		n.handshake = func(int32) { work(2 * interval) }

		offerGets(n.client, interval, time.Second, timeout)
		go work(2 * time.Second)
		offerGets(n.client, interval, 5*time.Second, timeout)
		failed := offerGets(n.client, interval, time.Second, timeout)
		time.Sleep(timeout)

		if failed.Load() > 0 {
			t.Errorf("%d calls failed 3 s after the stall, with %d handshakes", failed.Load(), n.handshakes.Load())
		}
	})
}

func TestEveryKindOfCallStartsFewHandshakes(t *testing.T) {
	for name, call := range map[string]func(context.Context, *Client){
		"lock":      func(ctx context.Context, c *Client) { c.Lock(ctx, "k", time.Minute) },
		"long poll": func(ctx context.Context, c *Client) { c.Wait(ctx, "k", 0) },
		"large put": func(ctx context.Context, c *Client) { c.Put(ctx, "k", make([]byte, 100<<10), PutOptions{}) },
		"watch": func(ctx context.Context, c *Client) {
			for range c.Watch(ctx, Watching{}) {
			}
		},
		"batch": func(ctx context.Context, c *Client) {
			for range c.Batch(ctx, slices.Values(operationsOn("delete", "k"))) {
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := clientWithHangingHandshakes(t)
			ctx, cancel := context.WithTimeout(t.Context(), probeAfter/2)
			defer cancel()

			for range 5 * firstDials {
				go call(ctx, c)
			}
			time.Sleep(time.Minute)

			if got := c.Dials(); got != firstDials {
				t.Errorf("%s: got %d connections, want %d", name, got, firstDials)
			}
		})
	}
}

func TestLockRenewalDoesNotWaitForTurnToDial(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		for range firstDials {
			n.client.cluster.home.pacer.takeTurn()
			n.client.cluster.home.sidePacer.takeTurn()
		}

		lock := &Lock{session: n.client.session(), key: "lock", ttl: time.Minute, token: 1}
		if err := lock.renew(t.Context(), time.Millisecond); err != nil {
			t.Error(err)
		}
	})
}

func TestWaitingCallsShareOneConnectionWhileHandshakesHang(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		n.request = func() { time.Sleep(time.Millisecond) }
		n.handshake = func(number int32) { time.Sleep(time.Duration(number-1) * time.Minute) }

		if failed := burst(n.client, 100, probeAfter/2); failed > 0 {
			t.Errorf("%d calls failed", failed)
		}
	})
}

// Most wake-ups find neither a connection nor a turn. They must not cost a call its place.
func TestCallsWaitingForConnectionAreServedInOrder(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		const workers, service = 30, 10 * time.Millisecond
		n.client.DisableMerging = true // the limiter would queue calls too
		n.request = func() { time.Sleep(service) }
		n.handshake = func(number int32) { time.Sleep(time.Duration(number-1) * time.Minute) }

		call := func(worker int) error { return getWithin(n.client, fmt.Sprint(worker), workers*service*4/3) }
		if failed := work(workers, 0, probeAfter/2, call); failed > 0 {
			t.Errorf("%d calls failed", failed)
		}
	})
}

func TestCallDoesNotMissConnectionThatIsFreedJustBeforeItQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		p := new(dialPacer)

		p.wake(1)

		if err := p.await(ctx, newWaiter(ctx, noTimeout)); err != nil {
			t.Errorf("got %v, want another try", err)
		}
	})
}

func TestHungHandshakesLoseTheirTurns(t *testing.T) {
	for name, test := range map[string]struct {
		hangs func(number int32) bool
		wait  time.Duration
	}{
		"overtaken": {func(number int32) bool { return number%2 == 0 }, probeAfter / 2},
		"timed out": {func(number int32) bool { return number <= firstDials }, probeAfter * 3 / 2},
	} {
		withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
			const calls = 5 * firstDials
			n.request = func() { time.Sleep(time.Minute) }
			n.handshake = func(number int32) {
				if test.hangs(number) {
					time.Sleep(time.Minute)
				}
			}

			for range calls {
				go n.client.Put(t.Context(), "k", nil, PutOptions{})
				time.Sleep(time.Millisecond)
			}
			time.Sleep(test.wait)

			if got := n.handshakes.Load(); got != calls {
				t.Errorf("%s: %d of %d calls have dialled", name, got, calls)
			}
		})
	}
}

func TestHungHandshakeIsClosedOnlyAfterItsCallHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Int32
		c := New("https://node:1")
		c.cluster.pool.transport.DialContext = c.cluster.pool.counted(func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			open.Add(1)
			go func() {
				io.Copy(io.Discard, far)
				open.Add(-1)
			}()
			return near, nil
		})
		defer c.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		_, err := c.Put(ctx, "k", nil, PutOptions{})
		time.Sleep(time.Minute)

		if !errors.Is(err, context.DeadlineExceeded) || open.Load() != 0 {
			t.Errorf("got %v and %d open connections, want the context's error and none", err, open.Load())
		}
	})
}

func TestColdBurstToDistantNodeTakesFewRoundTrips(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		const roundTrip = 50 * time.Millisecond
		n.connect = func() { time.Sleep(roundTrip) }
		n.handshake = func(int32) { time.Sleep(roundTrip) }
		n.request = func() { time.Sleep(roundTrip) }

		if failed := burst(n.client, 64, 7*roundTrip+1); failed > 0 {
			t.Errorf("%d calls needed more than seven round trips", failed)
		}
	})
}

func TestTurnsGrowForDistantNodeBehindNearbyProxy(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		const roundTrip = 50 * time.Millisecond
		n.handshake = func(int32) { time.Sleep(roundTrip) }
		n.request = func() { time.Sleep(roundTrip) }

		if failed := burst(n.client, 64, 4*roundTrip+1); failed > 0 {
			t.Errorf("%d calls needed more than four round trips", failed)
		}
	})
}

func TestTurnsGrowForLongPollsAfterLongerOnes(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		const roundTrip, polls = 50 * time.Millisecond, 64
		n.handshake = func(int32) { time.Sleep(roundTrip) }
		n.request = func() { time.Sleep(20 * time.Second) }
		for range 10 {
			n.client.Wait(t.Context(), "k", 0)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()

		for range polls {
			go n.client.Wait(ctx, "k", 0)
		}
		time.Sleep(4 * roundTrip)

		if got := n.open.Load(); got < polls {
			t.Errorf("%d of %d long polls have a connection", got, polls)
		}
	})
}

func TestCallsToUnreachableNodeFailTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewPipeNetwork(t)
		network.Unplug("node:1")
		c := network.Client("node:1")
		c.cluster.home.dialTime.observe(time.Millisecond)
		// A call may get its turn just as the first dials fail, and then waits for its own dial.
		ctx, cancel := context.WithTimeout(t.Context(), 2*connectTimeout+time.Nanosecond)
		defer cancel()

		var callers sync.WaitGroup
		for range 100 {
			callers.Go(func() {
				if _, err := c.Put(ctx, "k", nil, PutOptions{}); ctx.Err() != nil || !errors.Is(err, ErrNotDone) {
					t.Errorf("got %v, want the dial's error and ErrNotDone", err)
				}
			})
		}
		callers.Wait()
	})
}

func TestFailedDialsDoNotFailWaitingCallsWhileOpenConnectionWorks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewPipeNetwork(t)
		c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(30 * time.Millisecond)
			w.Header().Set("ETag", `"1"`)
		})))
		c.DisableMerging = true
		if err := getWithin(c, "k", time.Minute); err != nil {
			t.Fatal(err)
		}
		c.cluster.pool.transport.DialContext = c.cluster.pool.counted(func(context.Context, string, string) (net.Conn, error) {
			time.Sleep(2 * probeAfter)
			return nil, errors.New("timed out")
		})

		var failed atomic.Int32
		var callers sync.WaitGroup
		for range 200 {
			callers.Go(func() {
				if _, err := c.Put(t.Context(), "k", nil, PutOptions{}); err != nil {
					failed.Add(1)
				}
			})
		}
		callers.Wait()
		time.Sleep(time.Minute)

		if got := failed.Load(); got > 50 {
			t.Errorf("%d of 200 calls failed, want only the few that dialled", got)
		}
	})
}

func TestOneFailedDialDoesNotFailWaitingCalls(t *testing.T) {
	for name, failsAfter := range map[string]time.Duration{"refused": time.Millisecond, "timed out": connectTimeout} {
		synctest.Test(t, func(t *testing.T) {
			network := NewPipeNetwork(t)
			c := network.Client(network.Serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				time.Sleep(time.Minute)
				w.Header().Set("ETag", `"1"`)
			})))
			var dials atomic.Int32
			c.cluster.pool.transport.DialContext = c.cluster.pool.counted(func(ctx context.Context, kind, address string) (net.Conn, error) {
				if dials.Add(1) == 1 {
					time.Sleep(failsAfter)
					return nil, errors.New(name)
				}
				time.Sleep(2 * time.Second)
				return network.dial(ctx, kind, address)
			})

			var failed atomic.Int32
			var callers sync.WaitGroup
			for range 50 {
				callers.Go(func() {
					if _, err := c.Put(t.Context(), "k", nil, PutOptions{}); err != nil {
						failed.Add(1)
					}
				})
			}
			callers.Wait()

			if got := failed.Load(); got > 1 {
				t.Errorf("%s: %d calls failed, want at most the one that dialled", name, got)
			}
		})
	}
}

func TestClientClosesIdleConnectionAndResumesItsSession(t *testing.T) {
	withHandshakeNode(t, func(t *testing.T, n *handshakeNode) {
		const nodeIdleTimeout = 3 * time.Minute
		for range 2 {
			err := getWithin(n.client, "k", time.Second)
			time.Sleep(nodeIdleTimeout - time.Second)
			if open := n.open.Load(); err != nil || open != 0 {
				t.Errorf("got %v and %d open connections, want none", err, open)
			}
		}

		if got := n.resumed.Load(); got != 1 {
			t.Errorf("%d sessions were resumed, want 1", got)
		}
		if n.client.TLS().ClientSessionCache != nil {
			t.Error("a copy of the configuration could resume the Client's sessions with another certificate")
		}
	})
}

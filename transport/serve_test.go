package transport_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

// In both directions there is more data than the pipe holds. Neither side may stop reading because it cannot write.
func TestLargeCallsServedInlineDoNotDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		startPiped(t, network, b, 1, 1, &handler{
			atOnce: func(body []byte) bool { return body[0]%3 > 0 },
			call: func(_ context.Context, _ partition.NodeID, _ partition.Lane, body []byte) []byte {
				return append([]byte("later "), body...)
			},
		})
		caller := startPiped(t, network, b, 2, 1, &handler{})
		var calls sync.WaitGroup
		for i := range 100 {
			calls.Go(func() {
				body := bytes.Repeat([]byte{byte(i)}, (40+i)<<10)
				want := bytes.Clone(body)
				if i%3 == 0 {
					want = append([]byte("later "), want...)
				}
				got, err := caller.Call(t.Context(), 1, partition.Small, body)
				if err != nil || !bytes.Equal(got, want) {
					t.Errorf("call %d: reply of %d bytes, error %v", i, len(got), err)
				}
			})
		}
		calls.Wait()
	})
}

// pausableConn reads nothing while paused holds an open channel.
type pausableConn struct {
	net.Conn
	paused *atomic.Pointer[chan struct{}]
}

func (c pausableConn) Read(p []byte) (int, error) {
	if until := c.paused.Load(); until != nil {
		<-*until
	}
	return c.Conn.Read(p)
}

// A node accounts for the memory of a reply until the reply is written.
func TestSentCallbackRunsAfterReplyIsWritten(t *testing.T) {
	for _, lost := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			network := pipenet.New()
			b := newAddressBook()
			var sent atomic.Int64
			callee := startPiped(t, network, b, 1, 1, &handler{sent: func() { sent.Add(1) }})
			var paused atomic.Pointer[chan struct{}]
			caller := serveNode(t, b, network.Listen("caller:1"), 2, &handler{}, func(c *transport.Config) {
				c.Credentials = ours
				c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
					nc, err := network.Dial(ctx, address)
					return pausableConn{nc, &paused}, err
				}
			})
			call := func(size int) error {
				_, err := caller.Call(t.Context(), 1, partition.Bulk, make([]byte, size))
				return err
			}

			if err := call(1); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if n := sent.Load(); n != 1 {
				t.Errorf("a small reply was sent %d times", n)
			}

			resume := make(chan struct{})
			paused.Store(&resume)
			done := make(chan error, 1)
			go func() { done <- call(1 << 20) }()
			time.Sleep(2 * time.Second)
			if sent.Load() != 1 {
				t.Error("a large reply counts as sent before the peer reads it")
			}

			if lost {
				callee.stop()
			}
			close(resume)
			if err := <-done; (err != nil) != lost {
				t.Error(err)
			}
			synctest.Wait()
			if sent.Load() != 2 {
				t.Errorf("sent %d times, want 2", sent.Load())
			}
		})
	}
}

// The callee holds its replies back until it rejects further requests.
func TestRequestsInFlightAreLimitedByTotalSize(t *testing.T) {
	for name, newHandler := range map[string]func(release chan struct{}) *handler{
		"with a goroutine for each": func(release chan struct{}) *handler {
			return &handler{call: func(context.Context, partition.NodeID, partition.Lane, []byte) []byte {
				<-release
				return nil
			}}
		},
		"deferred reply": func(release chan struct{}) *handler {
			return &handler{later: func(_ []byte, reply func([][]byte)) bool {
				go func() {
					<-release
					reply(nil)
				}()
				return true
			}}
		},
	} {
		t.Run(name, func(t *testing.T) { testRequestLimit(t, newHandler) })
	}
}

func testRequestLimit(t *testing.T, newHandler func(release chan struct{}) *handler) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		const fit, calls, size = 7, 20, 10 << 10
		release := make(chan struct{})
		serveNode(t, b, network.Listen("one:1"), 1, newHandler(release), func(c *transport.Config) { c.RequestBytes = fit * (size + 4<<10) })
		caller := serveNode(t, b, network.Listen("two:1"), 2, &handler{}, func(c *transport.Config) { c.Dial = network.Dial })

		results := make(chan error, calls)
		for range calls {
			go func() {
				_, err := caller.Call(t.Context(), 1, partition.Small, make([]byte, size))
				results <- err
			}()
		}
		for range calls - fit {
			if err := <-results; !errors.Is(err, wire.ErrNotSent) {
				t.Errorf("a call beyond the limit: error %v, want wire.ErrNotSent", err)
			}
		}

		close(release)
		for range fit {
			if err := <-results; err != nil {
				t.Errorf("a call within the limit: %v", err)
			}
		}

		if _, err := caller.Call(t.Context(), 1, partition.Small, make([]byte, size)); err != nil {
			t.Errorf("a call after the others were replied to: %v", err)
		}
	})
}

// zeroCopyHandler replies with memory that it overwrites as soon as Handler.Call's sent is called.
type zeroCopyHandler struct {
	*handler
	released atomic.Int64
}

func (l *zeroCopyHandler) Call(_ context.Context, _ partition.NodeID, _ partition.Lane, body []byte) ([][]byte, func()) {
	lent := bytes.Clone(body)
	return [][]byte{[]byte("head"), lent, []byte("tail")}, func() {
		clear(lent)
		l.released.Add(1)
	}
}

// lateConn is a connection whose large writes fail: the first times out, and later ones read their data only after
// Close, as a real write that is in progress then may do.
type lateConn struct {
	net.Conn
	tried   bool
	closed  context.Context
	close   context.CancelFunc
	changed *atomic.Bool
}

func (c *lateConn) Write(p []byte) (int, error) {
	switch {
	case len(p) <= wire.MaxCopied:
		return c.Conn.Write(p)
	case !c.tried:
		c.tried = true
		return 0, os.ErrDeadlineExceeded
	}
	<-c.closed.Done()
	time.Sleep(time.Second)
	c.changed.Store(p[0] != 'v')
	return 0, net.ErrClosed
}

func (c *lateConn) Close() error {
	c.close()
	return c.Conn.Close()
}

type lateListener struct {
	net.Listener
	changed atomic.Bool
}

func (l *lateListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	closed, cancel := context.WithCancel(context.Background())
	return &lateConn{Conn: nc, closed: closed, close: cancel, changed: &l.changed}, err
}

func TestZeroCopyReplyIsHeldUntilWriteReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		listener, l := &lateListener{Listener: network.Listen("one:1")}, &zeroCopyHandler{handler: &handler{}}
		serveNode(t, b, listener, 1, l.handler, func(c *transport.Config) { c.Handler = l })
		caller := serveNode(t, b, network.Listen("two:1"), 2, &handler{}, func(c *transport.Config) { c.Dial = network.Dial })
		go caller.Call(t.Context(), 1, partition.Bulk, bytes.Repeat([]byte("v"), 1<<20))
		time.Sleep(time.Second)
		caller.stop()
		time.Sleep(5 * time.Second)
		if n := l.released.Load(); n != 1 || listener.changed.Load() {
			t.Errorf("the memory was released %d times, too early: %t", n, listener.changed.Load())
		}
	})
}

// Large replies are not copied, and both sides reuse their memory.
func TestZeroCopyRepliesAreNotCorrupted(t *testing.T) {
	b := newAddressBook()
	callee := startNode(t, b, 1, &handler{}, func(c *transport.Config) { c.Handler = &zeroCopyHandler{handler: &handler{}} })
	request := bytes.Repeat([]byte("0123456789abcdef"), 1<<16)
	want := slices.Concat([]byte("head"), request, []byte("tail"))

	for id := range partition.NodeID(10) {
		caller := startNode(t, b, 2+id, &handler{}, nil)
		var calls sync.WaitGroup
		enough := make(chan struct{}, 1000)
		for range 4 {
			calls.Go(func() {
				for {
					got, err := caller.Call(t.Context(), callee.id.Node, partition.Bulk, request[:7], request[7:])
					if err != nil {
						return
					}
					if !bytes.Equal(got, want) {
						t.Error("a reply has changed on its way")
					}
					wire.Release(got)
					enough <- struct{}{}
				}
			})
		}

		for range 10 {
			<-enough
		}
		caller.stop()
		calls.Wait()
	}
}

package transport_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

func TestConcurrentCallsGetTheirOwnReplies(t *testing.T) {
	b := newAddressBook()
	callee := startNode(t, b, 1, &handler{call: func(_ context.Context, from partition.NodeID, lane partition.Lane, body []byte) []byte {
		return fmt.Appendf(nil, "%s from %v on %v", body, from, lane)
	}}, nil)
	caller := startNode(t, b, 2, &handler{}, nil)
	var wg sync.WaitGroup
	for i := range 64 {
		wg.Go(func() {
			for j := range 50 {
				lane := partition.Lane(j % partition.Lanes)
				body := fmt.Sprint(i, " ", j)
				want := fmt.Sprintf("%s from %v on %v", body, caller.id.Node, lane)
				got, err := caller.Call(t.Context(), callee.id.Node, lane, []byte(body))
				if err != nil || string(got) != want {
					t.Errorf("call %q: reply %q, error %v", body, got, err)
					return
				}
			}
		})
	}
	wg.Wait()
}

// If a frame is half written when its caller gives up, all of it must still arrive.
func TestCallTimesOutWhenPeerStopsReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		release := make(chan struct{})
		arrived := make(chan []byte, 1)
		startPiped(t, network, b, 1, 1, &handler{
			message: func(partition.NodeID, partition.Incarnation, partition.Lane, []byte) { <-release },
			call: func(_ context.Context, _ partition.NodeID, _ partition.Lane, body []byte) []byte {
				arrived <- body
				return nil
			},
		})
		caller := startPiped(t, network, b, 2, 1, &handler{})
		caller.Send(1, partition.Small, []byte("wait"))
		synctest.Wait()

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start, body := time.Now(), bytes.Repeat([]byte("0123456789"), 10<<10)
		if _, err := caller.Call(ctx, 1, partition.Small, body); !errors.Is(err, wire.ErrLost) {
			t.Errorf("error %v, want wire.ErrLost", err)
		}
		if took := time.Since(start); took > 2*time.Second { // simulated time
			t.Errorf("the call took %v, its context 1 s", took)
		}

		close(release)
		if got := <-arrived; !bytes.Equal(got, body) {
			t.Errorf("a request of %d bytes arrived with %d, or changed", len(body), len(got))
		}
	})
}

func TestCallBodyIsLimitedByLane(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		startPiped(t, network, b, 1, 1, &handler{call: func(_ context.Context, _ partition.NodeID, _ partition.Lane, body []byte) []byte {
			if len(body) == 0 {
				return make([]byte, partition.Small.MaxBody()+1)
			}
			return body
		}})
		caller := startPiped(t, network, b, 2, 1, &handler{})

		for lane := partition.Control; lane <= partition.Bulk; lane++ {
			body := bytes.Repeat([]byte{1, 2, 3, byte(lane)}, lane.MaxBody()/4)
			got, err := caller.Call(t.Context(), 1, lane, body)
			if err != nil || !bytes.Equal(got, body) {
				t.Errorf("%v: a body of %d bytes came back with %d, error %v", lane, len(body), len(got), err)
			}
			_, err = caller.Call(t.Context(), 1, lane, append(body, 0))
			if !errors.Is(err, wire.ErrTooLarge) || !errors.Is(err, wire.ErrNotSent) {
				t.Errorf("%v: a body of one byte more: error %v, want wire.ErrTooLarge and wire.ErrNotSent", lane, err)
			}
		}

		_, err := caller.Call(t.Context(), 1, partition.Small, nil)
		if !errors.Is(err, wire.ErrTooLarge) || errors.Is(err, wire.ErrNotSent) {
			t.Errorf("a reply that is too large: error %v, want wire.ErrTooLarge without wire.ErrNotSent", err)
		}
		got, err := caller.Call(t.Context(), 1, partition.Bulk, nil)
		if err != nil || len(got) != partition.Small.MaxBody()+1 {
			t.Errorf("the same on bulk: %d bytes, error %v", len(got), err)
		}
	})
}

func TestCallCancelKeepsConnectionOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		release := make(chan struct{})
		startPiped(t, network, b, 1, 1, &handler{call: func(_ context.Context, _ partition.NodeID, _ partition.Lane, body []byte) []byte {
			if string(body) == "wait" {
				<-release
			}
			return body
		}})
		caller := startPiped(t, network, b, 2, 1, &handler{lost: func(partition.NodeID) { t.Error("the connection was lost") }})

		gone := errors.New("the client has gone")
		ctx, cancel := context.WithCancelCause(t.Context())
		go func() {
			synctest.Wait()
			cancel(gone)
		}()
		_, err := caller.Call(ctx, 1, partition.Small, []byte("wait"))
		if !errors.Is(err, wire.ErrLost) || !errors.Is(err, gone) {
			t.Errorf("error %v, want wire.ErrLost and the context's cause", err)
		}

		close(release)
		for i := range 10 {
			got, err := caller.Call(t.Context(), 1, partition.Small, numbered(i))
			if err != nil || !bytes.Equal(got, numbered(i)) {
				t.Fatalf("call %d afterwards: reply %q, error %v", i, got, err)
			}
		}
	})
}

func TestCallsInFlightAreLostWithConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		ended := make(chan struct{}, 10)
		callee := startPiped(t, network, b, 1, 1, &handler{call: func(ctx context.Context, _ partition.NodeID, _ partition.Lane, _ []byte) []byte {
			<-ctx.Done()
			ended <- struct{}{}
			return nil
		}})
		caller := startPiped(t, network, b, 2, 1, &handler{})

		var calls sync.WaitGroup
		for range cap(ended) {
			calls.Go(func() {
				_, err := caller.Call(t.Context(), 1, partition.Small, []byte("x"))
				if !errors.Is(err, wire.ErrLost) || errors.Is(err, wire.ErrNotSent) {
					t.Errorf("error %v, want wire.ErrLost", err)
				}
			})
		}
		synctest.Wait()

		network.Disconnect()
		calls.Wait()
		for range cap(ended) {
			<-ended // the handler's context was cancelled
		}

		callee.stop()
		_, err := caller.Call(t.Context(), 1, partition.Small, []byte("x"))
		if !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("call to a stopped node: error %v, want wire.ErrNotSent", err)
		}
	})
}

// When a connection breaks, the requests that are still in its send queue were certainly not sent.
func TestCallsStillQueuedFailAsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		release := make(chan struct{})
		startPiped(t, network, b, 1, 1, &handler{message: func(partition.NodeID, partition.Incarnation, partition.Lane, []byte) { <-release }})
		caller := startPiped(t, network, b, 2, 1, &handler{})
		for range 3 { // the first one is handled, the second fills the pipe
			caller.Send(1, partition.Small, make([]byte, 100<<10))
			synctest.Wait()
		}
		result := make(chan error)
		go func() {
			_, err := caller.Call(t.Context(), 1, partition.Small, []byte("x"))
			result <- err
		}()
		synctest.Wait()
		network.Disconnect()
		if err := <-result; !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("error %v, want wire.ErrNotSent", err)
		}
		close(release)
	})
}

func TestCallByAddressReachesNodeOfAnyCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		visitEcho := func(_ context.Context, from transport.Identity, body []byte) []byte {
			return fmt.Appendf(nil, "%s from %v of %v", body, from.Node, from.Cluster)
		}
		one := startPiped(t, network, b, 1, 1, &handler{visit: visitEcho})
		stranger := serveNode(t, newAddressBook(), network.Listen("other:1"), 5, &handler{visit: visitEcho}, func(c *transport.Config) {
			c.Self.Cluster, c.Dial, c.Credentials = testCluster+1, network.Dial, ours
		})
		for _, visitor := range []*node{stranger, one} {
			id, reply, err := visitor.Visit(t.Context(), one.id.Address, []byte("hello"))
			want := fmt.Sprintf("hello from %v of %v", visitor.id.Node, visitor.id.Cluster)
			if err != nil || string(reply) != want || id != one.id {
				t.Errorf("visit by %v: %q from %+v, error %v; want %q", visitor.id.Node, reply, id, err, want)
			}
		}
		if _, _, err := one.Visit(t.Context(), "nowhere:1", nil); !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("visit to nobody: error %v, want wire.ErrNotSent", err)
		}
		large := make([]byte, partition.Control.MaxBody()+1)
		if _, _, err := one.Visit(t.Context(), "other:1", large); !errors.Is(err, wire.ErrTooLarge) {
			t.Errorf("visit with too much: error %v, want wire.ErrTooLarge", err)
		}
	})
}

func TestLongPollsAreCancellableAndExemptFromRequestLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		var waiting sync.WaitGroup // for the handlers to start
		gone, news := make(chan string, 100), make(chan struct{})
		callee := startPiped(t, network, b, 1, 1, &handler{
			call: func(ctx context.Context, _ partition.NodeID, _ partition.Lane, body []byte) []byte {
				if string(body) == "call" {
					return body
				}
				waiting.Done()
				select {
				case <-news:
				case <-ctx.Done():
					gone <- string(body)
				}
				return body
			},
		})
		caller := startPiped(t, network, b, 2, 1, &handler{})

		ctx, leave := context.WithCancel(t.Context())
		var callers sync.WaitGroup
		waiting.Add(100)
		for range 99 {
			callers.Go(func() {
				if got, err := caller.Wait(t.Context(), 1, []byte("stays")); string(got) != "stays" || err != nil {
					t.Errorf("reply %q, error %v", got, err)
				}
			})
		}
		callers.Go(func() {
			if _, err := caller.Wait(ctx, 1, []byte("leaves")); !errors.Is(err, wire.ErrLost) {
				t.Errorf("the caller that gave up got %v", err)
			}
		})
		waiting.Wait()
		if _, err := caller.Call(t.Context(), 1, partition.Small, []byte("call")); err != nil {
			t.Errorf("a call beside requests that wait: %v", err)
		}
		leave()
		if who := <-gone; who != "leaves" {
			t.Errorf("the context of %q ended", who)
		}
		close(news)
		callers.Wait()

		// When the connection breaks, the caller gets an error and the handler is cancelled.
		news = make(chan struct{})
		waiting.Add(1)
		callers.Go(func() {
			if _, err := caller.Wait(t.Context(), 1, []byte("cut off")); !errors.Is(err, wire.ErrLost) {
				t.Errorf("after the connection broke: %v", err)
			}
		})
		waiting.Wait()
		network.Disconnect()
		if who := <-gone; who != "cut off" {
			t.Errorf("the context of %q ended", who)
		}
		callers.Wait()
		callee.stop()
	})
}

package transport_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

func TestCloseFailsCallsAndLeaksNoGoroutines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // which fails if a goroutine is left
		network := pipenet.New()
		b := newAddressBook()
		one := startPiped(t, network, b, 1, 1, waitForContext())
		two := startPiped(t, network, b, 2, 1, &handler{})
		b.set(transport.Identity{Node: 3, Incarnation: 1, Address: "nowhere:1"})

		results := make(chan error, 2)
		go func() {
			_, err := two.Call(t.Context(), 1, partition.Small, nil)
			results <- err
		}()
		go func() {
			_, _, err := two.Visit(t.Context(), one.id.Address, nil)
			results <- err
		}()
		two.Send(1, partition.Bulk, nil)
		two.Send(3, partition.Bulk, nil)
		synctest.Wait()

		two.Close()
		for range cap(results) {
			if err := <-results; !errors.Is(err, transport.ErrClosed) || !errors.Is(err, wire.ErrLost) {
				t.Errorf("a call in flight failed with %v, want wire.ErrLost and ErrClosed", err)
			}
		}

		if two.Send(1, partition.Small, nil) {
			t.Error("a closed transport queued a message")
		}
		if _, err := two.Call(t.Context(), 1, partition.Small, nil); !errors.Is(err, transport.ErrClosed) || !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("call afterwards: error %v, want wire.ErrNotSent and ErrClosed", err)
		}
		if _, err := one.Call(t.Context(), 2, partition.Small, nil); !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("call to the closed one: error %v, want wire.ErrNotSent", err)
		}
		if err := two.Close(); err != nil {
			t.Errorf("second Close: %v", err)
		}
	})
}

// waitForContext returns a handler that blocks each request until its context is cancelled.
func waitForContext() *handler {
	return &handler{
		call: func(ctx context.Context, _ partition.NodeID, _ partition.Lane, _ []byte) []byte {
			<-ctx.Done()
			return nil
		},
		visit: func(ctx context.Context, _ transport.Identity, _ []byte) []byte {
			<-ctx.Done()
			return nil
		},
	}
}

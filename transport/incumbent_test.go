package transport_test

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"

	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

// startCopy starts incarnation 9 of node 2 at another address. No map has it.
func startCopy(t *testing.T, network *pipenet.Net, knows *node, hasMoved bool) *node {
	own := newAddressBook()
	own.set(knows.id)
	return serveNode(t, own, network.Listen("copy:1"), 2, &handler{}, func(cfg *transport.Config) {
		cfg.Self.Incarnation, cfg.Dial, cfg.Credentials = 9, network.Dial, ours
		cfg.HasMoved = func() bool { return hasMoved }
	})
}

func callOne(t *testing.T, from *node) error {
	_, err := from.Call(t.Context(), 1, partition.Small, nil)
	return err
}

func TestCloneOfLiveNodeIsRejectedAndStaysOutIfItsAddressChanged(t *testing.T) {
	for _, hasMoved := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			network := pipenet.New()
			b := newAddressBook()
			one := startPiped(t, network, b, 1, 1, &handler{})
			original := startPiped(t, network, b, 2, 1, &handler{})
			if err := callOne(t, original); err != nil {
				t.Fatal(err)
			}
			clone := startCopy(t, network, one, hasMoved)
			err := callOne(t, clone)
			if refusal, ok := errors.AsType[*transport.Refusal](err); !ok || refusal.Status != http.StatusLocked {
				t.Errorf("call of the copy: error %v, want a refusal with 423", err)
			}
			if address, _, _ := one.Heard(2); address != original.id.Address {
				t.Errorf("node 1 has node 2 at %s", address)
			}
			original.stop()
			synctest.Wait()
			if err := callOne(t, clone); (err != nil) != hasMoved {
				t.Errorf("call of the copy after the original has stopped: error %v, and it has moved: %v", err, hasMoved)
			}
		})
	}
}

// A node that has no connection with the original admits the copy. It must return to the original once the copy is
// gone.
func TestAddressOfCopiedNodeIsForgottenAfterItStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		one := startPiped(t, network, b, 1, 1, &handler{})
		startPiped(t, network, b, 2, 1, &handler{})
		clone := startCopy(t, network, one, true)
		if err := callOne(t, clone); err != nil {
			t.Fatal(err)
		}
		clone.stop()
		synctest.Wait()
		one.Call(t.Context(), 2, partition.Small, nil) // goes to the copy's address
		if _, err := one.Call(t.Context(), 2, partition.Small, nil); err != nil {
			t.Errorf("second call: %v", err)
		}
	})
}

func TestCopyOfLiveNodeWithSameIncarnationIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		one := startPiped(t, network, b, 1, 1, &handler{})
		original := startPiped(t, network, b, 2, 9, &handler{})
		if err := callOne(t, original); err != nil {
			t.Fatal(err)
		}
		err := callOne(t, startCopy(t, network, one, true))
		if refusal, ok := errors.AsType[*transport.Refusal](err); !ok || refusal.Status != http.StatusLocked {
			t.Errorf("call of the copy: error %v, want a refusal with 423", err)
		}
	})
}

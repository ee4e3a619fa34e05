package transport_test

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

func TestRestartedPeerIsFoundAtNewAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		h, ch := collect(100)
		var lost atomic.Int32
		one := startPiped(t, network, b, 1, 1, &handler{lost: func(partition.NodeID) { lost.Add(1) }})
		two := startPiped(t, network, b, 2, 1, h)

		one.Send(2, partition.Small, []byte("first start"))
		if got := <-ch; got.inc != 1 || string(got.body) != "first start" {
			t.Fatalf("got %+v", got)
		}

		old := two.id
		two.stop()
		two = startPiped(t, network, newAddressBook(), 2, 2, h)
		two.addresses.set(one.id)
		synctest.Wait()
		if _, err := one.Call(t.Context(), 2, partition.Small, nil); !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("call to the old address: error %v, want wire.ErrNotSent", err)
		}

		if _, err := two.Call(t.Context(), 1, partition.Small, nil); err != nil {
			t.Fatal(err)
		}
		if address, inc, ok := one.Heard(2); address != two.id.Address || inc != 2 || !ok {
			t.Errorf("heard %q in incarnation %d, want %q in 2 rather than the map's %q", address, inc, two.id.Address, old.Address)
		}
		if _, err := one.Call(t.Context(), 2, partition.Small, nil); err != nil {
			t.Errorf("call to the new address: %v", err)
		}

		if lost.Load() == 0 {
			t.Error("the connection to the first incarnation was not reported lost")
		}
	})
}

func TestDialPrefersAddressFromMapAfterPeerRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		one := startPiped(t, network, b, 1, 1, &handler{})
		two := startPiped(t, network, b, 2, 1, &handler{})
		if _, err := two.Call(t.Context(), 1, partition.Small, nil); err != nil {
			t.Fatal(err)
		}
		two.stop()
		synctest.Wait() // an incarnation keeps its address for as long as it seems connected
		startPiped(t, network, b, 2, 2, &handler{})
		if address, inc, _ := one.Heard(2); inc != 1 {
			t.Fatalf("heard %q in incarnation %d before it said anything", address, inc)
		}
		if _, err := one.Call(t.Context(), 2, partition.Small, nil); err != nil {
			t.Errorf("call to the address in the map: %v", err)
		}
	})
}

func TestStaleIncarnationIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		startPiped(t, network, b, 1, 1, &handler{})
		var lost atomic.Int32
		earlier := startPiped(t, network, b, 2, 4, &handler{lost: func(partition.NodeID) { lost.Add(1) }})
		if _, err := earlier.Call(t.Context(), 1, partition.Small, nil); err != nil {
			t.Fatal(err)
		}
		later := startPiped(t, network, b, 2, 5, &handler{})
		if _, err := later.Call(t.Context(), 1, partition.Bulk, nil); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if lost.Load() != 1 {
			t.Errorf("the earlier incarnation lost %d connections, want the one it had", lost.Load())
		}
		var refusal *transport.Refusal
		if _, err := earlier.Call(t.Context(), 1, partition.Small, nil); !errors.As(err, &refusal) || refusal.Status != 423 {
			t.Errorf("call of the earlier incarnation: error %v, want a refusal with 423", err)
		}
		if _, err := later.Call(t.Context(), 1, partition.Small, nil); err != nil {
			t.Errorf("call of the later incarnation: %v", err)
		}
	})
}

func TestRefusedDialIsReportedAndRetriedOnDemand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		b.set(transport.Identity{Node: 1, Incarnation: 1, Address: "node1:1"})
		var refused atomic.Int32
		two := startPiped(t, network, b, 2, 1, &handler{refused: func(peer partition.NodeID) {
			if peer != 1 {
				t.Errorf("refused by %v, want 1", peer)
			}
			refused.Add(1)
		}})

		start := time.Now()
		for time.Since(start) < 10*time.Second {
			two.Send(1, partition.Control, []byte("x"))
			time.Sleep(10 * time.Millisecond)
		}
		before := refused.Load()
		if before < 45 || before > 51 {
			t.Errorf("%d dials in 10 s, want one every 200 ms", before)
		}

		time.Sleep(time.Minute)
		if more := refused.Load() - before; more > 1 {
			t.Errorf("%d dials while nobody wanted one", more)
		}
		if _, err := two.Call(t.Context(), 1, partition.Control, nil); !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("call: error %v, want wire.ErrNotSent", err)
		}

		startPiped(t, network, b, 1, 1, &handler{})
		start = time.Now()
		if _, err := two.Call(t.Context(), 1, partition.Control, nil); err != nil || time.Since(start) > time.Second {
			t.Errorf("call to the peer now there: error %v after %v", err, time.Since(start))
		}

		if _, err := two.Call(t.Context(), 99, partition.Control, nil); !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("call to a node without an address: error %v, want wire.ErrNotSent", err)
		}
	})
}

// Messages that are queued for a dial are lost if it fails.
func TestMessageLossFromFailedDialIsReportedOnReconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		var lost atomic.Int32
		two := startPiped(t, network, b, 2, 1, &handler{lost: func(partition.NodeID) { lost.Add(1) }})
		two.Send(1, partition.Bulk, []byte("x"))
		synctest.Wait()
		startPiped(t, network, b, 1, 1, &handler{})
		for _, lane := range []partition.Lane{partition.Control, partition.Small} {
			if _, err := two.Call(t.Context(), 1, lane, nil); err != nil || lost.Load() != 1 {
				t.Errorf("after a call on the lane %v: error %v and %d losses, want 1 loss", lane, err, lost.Load())
			}
		}
	})
}

func TestMessagesQueuedDuringDialArriveInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		h, ch := collect(4)
		startPiped(t, network, b, 1, 1, h)
		two := startPiped(t, network, b, 2, 1, &handler{})
		for i := range cap(ch) {
			if i == cap(ch)-1 {
				synctest.Wait() // the last message finds the connection open
			}
			if !two.Send(1, partition.Small, numbered(i)) {
				t.Fatalf("message %d was not queued", i)
			}
		}
		for i := range cap(ch) {
			if got := <-ch; string(got.body) != string(numbered(i)) {
				t.Errorf("%q came after %d others", got.body, i)
			}
		}
	})
}

// While a peer is unreachable, dials fail many times a second.
func TestUnreachablePeerIsLoggedOnce(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	b := newAddressBook()
	b.set(transport.Identity{Cluster: testCluster, Node: 2, Incarnation: 1, Address: l.Addr().String()})
	var log bytes.Buffer
	n := startNode(t, b, 1, &handler{}, func(c *transport.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })

	go func() {
		for {
			cut, err := l.Accept()
			if err != nil {
				return
			}
			_ = cut.(*net.TCPConn).SetLinger(0) // so that it is reset
			cut.Close()
		}
	}()

	for range 5 {
		if _, err := n.Call(t.Context(), 2, partition.Small, []byte("hello")); err == nil {
			t.Fatal("a call got a reply")
		}
	}
	n.stop()
	if lines := strings.Count(log.String(), "cannot connect"); lines != 1 {
		t.Errorf("the log says it %d times, want once:\n%s", lines, &log)
	}
}

// A restarted node dials its peers before it knows their addresses.
func TestPeerWithoutAddressIsNoWarning(t *testing.T) {
	var log bytes.Buffer
	n := startNode(t, newAddressBook(), 1, &handler{}, func(c *transport.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })

	if _, err := n.Call(t.Context(), 2, partition.Small, []byte("hello")); err == nil {
		t.Fatal("a call got a reply")
	}

	n.stop()
	if strings.Contains(log.String(), "cannot connect") {
		t.Errorf("the log reports the dial:\n%s", &log)
	}
}

package transport_test

import (
	"bytes"
	"errors"
	"io"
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

func TestMessagesArriveInOrderOnEachLane(t *testing.T) {
	const perLane = 1000
	h, ch := collect(partition.Lanes * perLane)
	b := newAddressBook()
	receiver := startNode(t, b, 1, h, nil)
	sender := startNode(t, b, 2, &handler{}, nil)
	for i := range perLane {
		for lane := partition.Control; lane <= partition.Bulk; lane++ {
			if !sender.Send(receiver.id.Node, lane, numbered(i)) {
				t.Fatalf("message %d on %v was not queued", i, lane)
			}
		}
	}
	var want [partition.Lanes]int
	for range partition.Lanes * perLane {
		r := <-ch
		if r.from != sender.id.Node || r.inc != sender.id.Incarnation {
			t.Fatalf("message from %v in incarnation %d, want %v in %d", r.from, r.inc, sender.id.Node, sender.id.Incarnation)
		}
		if !bytes.Equal(r.body, numbered(want[r.lane])) {
			t.Fatalf("on %v: %q after %d others", r.lane, r.body, want[r.lane])
		}
		want[r.lane]++
	}
}

func TestMessagesOfAllSizesArriveIntact(t *testing.T) {
	h, ch := collect(1)
	b := newAddressBook()
	startNode(t, b, 1, h, nil)
	sender := startNode(t, b, 2, &handler{}, nil)
	for _, size := range []int{0, 1, 16<<10 - 17, 16 << 10, 64 << 10, 64<<10 + 1, 1 << 20, partition.Bulk.MaxBody()} {
		body := bytes.Repeat([]byte("0123456789abcde\n"), size/16+1)[:size]
		sender.Send(1, partition.Bulk, body)
		if got := <-ch; !bytes.Equal(got.body, body) {
			t.Errorf("a body of %d bytes came with %d, or changed", size, len(got.body))
		}
	}
	if sender.Send(1, partition.Small, make([]byte, partition.Small.MaxBody()+1)) {
		t.Error("a body above MaxBody was queued")
	}
}

// A connection breaks while one of its messages is in the handler and another is in the read buffer. No message of the
// next connection may overtake these two.
func TestReconnectPreservesMessageOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		release := make(chan struct{})
		events := make(chan string, 10)
		startPiped(t, network, b, 1, 1, &handler{
			message: func(_ partition.NodeID, _ partition.Incarnation, _ partition.Lane, body []byte) {
				events <- string(body)
				if string(body) == "first" {
					<-release
				}
			},
			lost: func(partition.NodeID) { events <- "lost" },
		})
		two := startPiped(t, network, b, 2, 1, &handler{})

		two.Send(1, partition.Small, []byte("first")) // both are queued for the dial, and leave in one write
		two.Send(1, partition.Small, []byte("second"))
		synctest.Wait()

		network.Disconnect()
		synctest.Wait()
		two.Send(1, partition.Small, []byte("third"))
		time.Sleep(time.Second)
		if len(events) != 1 {
			t.Errorf("%d messages came while the first was being handled", len(events))
		}

		close(release)
		synctest.Wait()
		for _, want := range []string{"first", "second", "lost", "third"} {
			if got := <-events; got != want {
				t.Fatalf("%q came, want %q", got, want)
			}
		}
	})
}

func TestKeepAliveHoldsIdleConnectionsOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		var lost atomic.Int32
		h := &handler{lost: func(partition.NodeID) { lost.Add(1) }}
		startPiped(t, network, b, 1, 1, h)
		two := startPiped(t, network, b, 2, 1, h)
		if _, err := two.Call(t.Context(), 1, partition.Small, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if lost.Load() > 0 {
			t.Errorf("%d connections were lost", lost.Load())
		}
	})
}

func TestReadTimeoutClosesBlackholedConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		start := time.Time{}
		lost := make(chan time.Duration, 2)
		h := &handler{lost: func(partition.NodeID) { lost <- time.Since(start) }}
		startPiped(t, network, b, 1, 1, h)
		two := startPiped(t, network, b, 2, 1, h)
		if _, err := two.Call(t.Context(), 1, partition.Small, nil); err != nil {
			t.Fatal(err)
		}
		start = time.Now()
		network.Each(func(c *pipenet.Conn) { c.Blackhole() })
		_, err := two.Call(t.Context(), 1, partition.Small, nil)
		if !errors.Is(err, wire.ErrLost) {
			t.Errorf("call on a blackholed connection: error %v, want wire.ErrLost", err)
		}
		for range 2 {
			if after := <-lost; after < 2*time.Second || after > 4*time.Second {
				t.Errorf("closed after %v, want about 3 s", after)
			}
		}
		if _, err := two.Call(t.Context(), 1, partition.Small, nil); err != nil {
			t.Errorf("call on the next connection: %v", err)
		}
	})
}

// The receiver's handler hangs. Messages to it fill the pipe and the send queue, and must not block the sender.
func TestWriteTimeoutClosesConnectionToStuckReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		release := make(chan struct{})
		lost := make(chan struct{}, 9)
		startPiped(t, network, b, 1, 1, &handler{
			message: func(partition.NodeID, partition.Incarnation, partition.Lane, []byte) { <-release }})
		two := startPiped(t, network, b, 2, 1, &handler{lost: func(partition.NodeID) { lost <- struct{}{} }})
		start := time.Now()
		taken := 0
		for taken < 100 && two.Send(1, partition.Small, make([]byte, 1<<20)) {
			taken++
		}
		if taken == 100 {
			t.Error("100 MiB were queued for a peer that reads nothing")
		}
		if _, err := two.Call(t.Context(), 1, partition.Small, make([]byte, 1<<20)); !errors.Is(err, wire.ErrNotSent) {
			t.Errorf("call beyond the full buffer: error %v, want wire.ErrNotSent", err)
		}
		<-lost // after 30 s, and 1 s for each 64 KiB
		if took, longest := time.Since(start), time.Duration(30+taken*16)*time.Second; took < 29*time.Second || took > longest+time.Second {
			t.Errorf("closed after %v, want at most %v", took, longest)
		}
		close(release)
	})
}

// Calls fill the send queue when a node forwards the writes of many clients. A caller learns that its request was not
// sent, and retries. A message has no such caller, so it must still fit.
func TestOneWayMessagesAreAcceptedWhenRPCsFillSendQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		release := make(chan struct{})
		defer close(release)
		startPiped(t, network, b, 1, 1, &handler{
			message: func(partition.NodeID, partition.Incarnation, partition.Lane, []byte) { <-release }})
		two := startPiped(t, network, b, 2, 1, &handler{})
		two.Send(1, partition.Small, nil)

		body := make([]byte, 200<<10)
		var refused atomic.Int32
		for range 512 {
			go func() {
				if _, err := two.Call(t.Context(), 1, partition.Small, body); errors.Is(err, wire.ErrNotSent) {
					refused.Add(1)
				}
			}()
		}
		if synctest.Wait(); refused.Load() == 0 {
			t.Fatal("the calls have not filled the connection")
		}

		for sent := 0; sent < 16<<20; sent += len(body) {
			if !two.Send(1, partition.Small, body) {
				t.Fatalf("a message was refused after %d bytes of messages", sent)
			}
		}
	})
}

// Slow senders hold all the frame memory. They must be disconnected, so that another large frame can arrive.
func TestStalledLargeFrameTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		b := newAddressBook()
		h, ch := collect(1000)
		const size = 32 << 20
		serveNode(t, b, network.Listen("one:1"), 1, h, func(c *transport.Config) { c.FrameBytes = 2 * size })

		text := rawFrame(1, 0, strings.Repeat("x", size))
		start := time.Now()
		cutOff := make(chan time.Duration, 2)
		for i := range cap(cutOff) {
			c := rawHandshake(t, network, "one:1", partition.NodeID(10+i), partition.Bulk)
			go io.Copy(io.Discard, c)
			go func() {
				defer c.Close()
				io.WriteString(c, text[:1000])
				for j := 1000; j < len(text); j++ { // a byte a second
					time.Sleep(time.Second)
					if _, err := io.WriteString(c, text[j:j+1]); err != nil {
						break
					}
				}
				cutOff <- time.Since(start)
			}()
		}
		synctest.Wait()

		two := serveNode(t, b, network.Listen("two:1"), 2, &handler{}, func(c *transport.Config) { c.Dial = network.Dial })
		const longest = (3 + size/(64<<10)) * time.Second
		for len(ch) == 0 && time.Since(start) < 2*longest { // node two times out now and then, because node one does not read
			two.Send(1, partition.Bulk, make([]byte, 1<<20))
			time.Sleep(time.Second)
		}

		if took := time.Since(start); took < longest || took > longest+2*time.Second {
			t.Errorf("the next large frame came after %v, want about %v", took, longest)
		}
		for range cap(cutOff) {
			if took := <-cutOff; took < longest || took > longest+2*time.Second {
				t.Errorf("a stalling frame timed out after %v, want %v", took, longest)
			}
		}
	})
}

// Frame memory may be exhausted for a minute. Replies to earlier requests must not wait for it.
func TestReplyDoesNotWaitForFrameMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := pipenet.New()
		h := &handler{atOnce: func([]byte) bool { return true }}
		const size = 100 << 10
		serveNode(t, newAddressBook(), network.Listen("one:1"), 1, h, func(c *transport.Config) { c.FrameBytes = size })
		large := rawFrame(1, 0, strings.Repeat("x", size))
		stalls := rawHandshake(t, network, "one:1", 2, partition.Small)
		defer stalls.Close()
		go io.WriteString(stalls, large[:1000])
		synctest.Wait()
		c := rawHandshake(t, network, "one:1", 3, partition.Small)
		defer c.Close()
		start := time.Now()
		go io.WriteString(c, rawFrame(2, 1, "k")+large)
		if _, err := io.ReadFull(c, make([]byte, 17)); err != nil || time.Since(start) > 0 {
			t.Errorf("a reply after %v, %v; want one at once", time.Since(start), err)
		}
	})
}

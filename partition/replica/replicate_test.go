package replica

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// pair is a primary and its follower with the default settings, and a network whose speed the test chooses. Each lane
// keeps its order, and the disks take no time.
type pair struct {
	*testing.T
	primary, follower *Node
	now               health.Instant
	// rates are the bytes per second of the lanes to the follower; 0 is unlimited.
	rates   [partition.Lanes]int
	queues  [partition.Lanes][]inTransit
	lose    func(*Append) bool // nil: the network loses nothing
	muted   bool               // the follower's messages are lost
	written int
	open    int // writes without a response
	sent    int // entries that the primary has sent, including resends
}

type inTransit struct {
	message Message
	arrives health.Instant
}

func newPair(t *testing.T, partitions int) *pair {
	m := inSync(1, 2)
	for m.Settings.Partitions = partitions; len(m.Rows) < partitions; {
		m.Rows = append(m.Rows, m.Rows[0])
	}
	p := &pair{T: t, primary: New(DefaultConfig(1, 1), nil, start), follower: New(DefaultConfig(2, 1), nil, start), now: start}
	p.primary.SetMap(m, start)
	p.follower.SetMap(m, start)
	p.runFor(time.Second)
	return p
}

// put starts a write of that size.
func (p *pair) put(bytes int) {
	p.Helper()
	p.written++
	op := putOp(uint64(p.written))
	op.Key, op.Value = fmt.Append(nil, p.written), make([]byte, bytes)
	if accepted, _, err := p.primary.Propose(Ticket(p.written), op, Lookup{}, p.now, 1000); !accepted {
		p.Fatal(err)
	}
	p.open++
	p.work(p.primary, p.transmit)
}

// runFor lets time pass, in steps of a millisecond.
func (p *pair) runFor(d time.Duration) {
	p.Helper()
	for end := p.now.Add(d); p.now < end; p.now = p.now.Add(time.Millisecond) {
		if time.Duration(p.now)%(100*time.Millisecond) == 0 {
			p.primary.Tick(p.now)
			p.follower.Tick(p.now)
		}
		for lane, queue := range p.queues {
			for ; len(queue) > 0 && queue[0].arrives <= p.now; queue = queue[1:] {
				p.follower.Receive(1, 1, queue[0].message, p.now)
			}
			p.queues[lane] = queue
		}
		p.work(p.follower, func(out Outbound) {
			if !p.muted {
				p.primary.Receive(2, 1, out.Message, p.now)
			}
		})
		p.work(p.primary, p.transmit)
	}
}

// work does what a node has to do. The map must not change.
func (p *pair) work(n *Node, send func(Outbound)) {
	p.Helper()
	n.Stored(n.Writes(p.now), p.now)
	ready := n.Ready()
	if len(ready.Changes) > 0 {
		p.Fatalf("after %v node %d proposes %+v", p.now-start, n.cfg.Self, ready.Changes[0])
	}
	p.open -= len(ready.Completions)
	for _, out := range append(ready.Control, n.Messages()...) {
		send(out)
	}
}

// transmit puts a message of the primary on its lane.
func (p *pair) transmit(out Outbound) {
	arrives, queue := p.now, p.queues[out.Lane]
	if len(queue) > 0 {
		arrives = max(arrives, queue[len(queue)-1].arrives)
	}
	if batch, ok := out.Message.(*AppendBatch); ok {
		for _, a := range batch.Appends {
			p.sent += len(a.Entries)
			if p.lose != nil && p.lose(&a) {
				return
			}
			for _, e := range a.Entries {
				if rate := p.rates[out.Lane]; rate > 0 {
					arrives = arrives.Add(time.Duration(e.Size()) * time.Second / time.Duration(rate))
				}
			}
		}
	}
	p.queues[out.Lane] = append(queue, inTransit{out.Message, arrives})
}

// A follower rejects an entry that has overtaken the one before it. Such entries would count as in flight, and 8 MiB
// of them would stall the peer until its replicas are dropped.
func TestReplicationKeepsOrderAcrossLanes(t *testing.T) {
	for _, slow := range []partition.Lane{partition.Small, partition.Bulk} {
		t.Run(slow.String(), func(t *testing.T) {
			p, rng := newPair(t, 4), rand.New(rand.NewPCG(1, 2))
			p.rates[slow] = 50 << 20
			for range 400 {
				p.put([]int{100, 100, 100_000, 512 << 10}[rng.IntN(4)])
				p.runFor(time.Duration(rng.IntN(7)) * time.Millisecond)
			}
			p.runFor(time.Second)
			if p.open != 0 || p.sent != p.written {
				t.Errorf("%d of %d writes have no response, and %d entries were sent", p.open, p.written, p.sent)
			}
		})
	}
}

// The timeout of a queued entry must not shrink as the entries ahead of it are acknowledged.
func TestReplicationToleratesQueueOnSlowLink(t *testing.T) {
	p := newPair(t, 64)
	p.rates[partition.Bulk] = 2 * p.primary.cfg.MinNetworkRate
	for range 16 {
		p.put(512 << 10)
	}
	p.runFor(9 * time.Second)
	if p.open != 0 || p.sent != p.written {
		t.Errorf("%d of %d writes have no response, and %d entries were sent", p.open, p.written, p.sent)
	}
}

// The follower reports a gap as soon as the next entry arrives.
func TestPrimaryResendsImmediatelyAfterGap(t *testing.T) {
	p := newPair(t, 1)
	p.lose = func(*Append) bool { return p.sent == 1 }
	p.put(100)
	p.put(100)
	if p.runFor(10 * time.Millisecond); p.open != 0 {
		t.Errorf("%d writes have no response", p.open)
	}
}

func TestLostEntriesAreResentBeforeFollowerIsDropped(t *testing.T) {
	p := newPair(t, 64)
	p.lose = func(*Append) bool { return true }
	for range 16 {
		p.put(512 << 10)
	}
	p.lose = nil
	if p.runFor(20 * time.Second); p.open != 0 {
		t.Errorf("%d writes have no response", p.open)
	}
}

// Large values sent after a lost entry must not extend that entry's timeout.
func TestResendOfLostEntryIsNotDelayedByLaterLargeValue(t *testing.T) {
	p := newPair(t, 1024)
	p.rates[partition.Bulk] = 50 << 20
	p.lose = func(*Append) bool { return p.sent == 1 }
	p.put(100)
	p.put(16 << 20)
	if p.runFor(time.Second); p.open != 0 {
		t.Errorf("%d writes have no response", p.open)
	}
}

// On a slow link the messages behind a lost one arrive over many seconds, and the follower rejects each.
func TestResendHappensOncePerLoss(t *testing.T) {
	for _, isReported := range []bool{false, true} {
		p := newPair(t, 1)
		p.rates[partition.Bulk] = 1 << 20
		p.lose = func(*Append) bool { return p.sent == 1 }
		for range 8 {
			p.put(512 << 10)
		}
		if isReported {
			p.primary.ReportMessageLoss(2, p.now)
		}
		if p.runFor(10 * time.Second); p.open != 0 || p.sent != 2*p.written {
			t.Errorf("loss reported: %t; %d of %d writes have no response, and %d entries were sent", isReported, p.open, p.written, p.sent)
		}
	}
}

// If the follower's dial fails, only the follower knows that its Acks are lost.
func TestLostAcksAreResent(t *testing.T) {
	p := newPair(t, 64)
	p.muted = true
	for range 16 {
		p.put(512 << 10)
	}
	p.runFor(200 * time.Millisecond)
	p.muted = false
	p.follower.ReportMessageLoss(1, p.now)
	if p.runFor(10 * time.Millisecond); p.open != 0 || p.sent != p.written {
		t.Errorf("%d of %d writes have no response, and %d entries were sent", p.open, p.written, p.sent)
	}
}

// Both lanes share one slow link. So a value that is sent later still delays earlier entries.
func TestEntriesAreNotResentWhenLargeValueCongestsSlowLink(t *testing.T) {
	p := newPair(t, 256)
	p.rates[partition.Small], p.rates[partition.Bulk] = 300<<10, 300<<10
	for range 60 {
		p.put(100_000)
	}
	p.put(16 << 20)
	if p.runFor(25 * time.Second); p.sent != p.written {
		t.Errorf("%d entries were sent for %d writes", p.sent, p.written)
	}
}

// A message that is too large for its lane would be lost, and all writes of the node would wait for the resend.
func TestAppendBatchFitsItsLane(t *testing.T) {
	const (
		partitions = 4
		value      = defaultLargeEntry - 200 // one that still goes by Small
		smallBody  = 1 << 20                 // transport's limit for a message there
	)

	m := onePartition(1, 2)
	m.Settings.Partitions = partitions
	m.Rows[0].InSync = m.Rows[0].Target
	for len(m.Rows) < partitions {
		m.Rows = append(m.Rows, m.Rows[0])
	}

	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	for id := range partition.ID(partitions) {
		n.Receive(2, 1, &Report{Partition: id, Term: 10}, start)
	}
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, MinVersion: 9}, start)
	n.Messages()

	for each := 1; each <= 6; each++ {
		want := [partitions]int{each, each + 1, each, each + 2}
		for i, taken := 0, [partitions]int{}; taken != want; i++ {
			key := fmt.Appendf(nil, "%d-%d", each, i)
			id := partition.Of(key, partitions)
			if taken[id] == want[id] {
				continue
			}
			taken[id]++

			op := &partition.Op{
				ID: partition.OpID{Node: 7, Incarnation: 1, Counter: uint64(1000*each + i)}, Attempt: 1, Term: 10,
				Kind: partition.OpPut, Key: key, Value: make([]byte, value),
			}
			if accepted, _, err := n.Propose(Ticket(i), op, Lookup{}, start, 1000); !accepted {
				t.Fatal(err)
			}
		}

		for _, out := range n.Messages() {
			if size := len(slices.Concat(EncodeMessage(out.Message)...)); out.Lane == partition.Small && size+4 > smallBody {
				t.Errorf("entries in each partition %v: a message of %d bytes, at most %d may go by partition.Small", want, size, smallBody)
			}
		}
	}
}

// A suspect peer gets the missing entries once it responds again.
func TestResendSkipsSuspectPeer(t *testing.T) {
	m := onePartition(1, 2)
	m.Settings.Partitions = 1
	m.Rows[0].InSync = m.Rows[0].Target
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	n.Receive(2, 1, &Report{Term: 10}, start)
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, MinVersion: 9}, start)
	if accepted, _, err := n.Propose(1, putOp(1), Lookup{}, start, 1000); !accepted {
		t.Fatal(err)
	}

	now := start
	sent := func(d time.Duration) (times int) {
		for until := now.Add(d); now < until; now = now.Add(50 * time.Millisecond) {
			n.Tick(now)
			for _, out := range n.Messages() {
				if _, ok := out.Message.(*AppendBatch); ok && out.To == 2 {
					times++
				}
			}
		}
		return times
	}

	if got := sent(time.Second); got < 2 {
		t.Errorf("sent %d times in the first second, want some more than once", got)
	}

	sent(time.Second)
	if got := sent(time.Minute); got != 0 {
		t.Errorf("sent %d times to a suspect peer, want none", got)
	}

	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: now, MinVersion: 9}, now)
	if got := sent(time.Second); got == 0 {
		t.Error("sent nothing to a node that was heard again")
	}
}

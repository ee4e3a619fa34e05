package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
)

// storeUncommitted has the primary accept and store a put with ticket 1, which no follower acknowledges.
func storeUncommitted(t *testing.T, n *Node) {
	t.Helper()
	if accepted, _, err := n.Propose(1, putOp(1), Lookup{}, start, 1000); !accepted {
		t.Fatal(err)
	}
	n.Stored(n.Writes(start), start)
	n.Messages()
	if responses := n.Ready().Completions; len(responses) > 0 {
		t.Fatalf("responded without the follower: %+v", responses)
	}
}

// responseFor returns the Completion that is ready for a ticket.
func responseFor(t *testing.T, n *Node, ticket Ticket) Completion {
	t.Helper()
	responses := n.Ready().Completions
	i := slices.IndexFunc(responses, func(resp Completion) bool { return resp.Ticket == ticket })
	if i < 0 {
		t.Fatalf("no response for ticket %d in %+v", ticket, responses)
	}
	return responses[i]
}

func putIfAbsent(counter uint64) *partition.Op {
	op := putOp(counter)
	op.Condition.IfAbsent = true
	return op
}

// A condition that fails writes nothing, so it is a read. Without a lease, a new primary may have deleted the key.
func TestPrimaryReportsFailedConditionOnlyWhileHoldingLease(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	seen, end := Lookup{Read: true, Found: true, Record: partition.Record{Timestamp: 5}}, start.Add(n.cfg.LeaseDuration)
	if _, out, err := n.Propose(1, putIfAbsent(1), seen, end-1, 1000); err != nil || !out.Failed {
		t.Errorf("while the lease runs: got %+v, %v, want that the condition fails", out, err)
	}
	if _, out, err := n.Propose(2, putIfAbsent(2), seen, end, 1000); err != errNoLease {
		t.Errorf("after the lease: got %+v, %v, want %v", out, err, errNoLease)
	}
}

// The Ack that commits an entry may have been sent before the follower took over, so it cannot replace a lease.
func TestReadThatWaitedForCommitIsRejectedIfLeaseExpired(t *testing.T) {
	for name, wait := range map[string]func(n *Node) bool{
		"a failed condition": func(n *Node) bool {
			accepted, _, _ := n.Propose(2, putIfAbsent(2), Lookup{}, start, 1000)
			return accepted
		},
		"a read": func(n *Node) bool { return n.AwaitRead(2, 0, 10, []byte("k"), start) == nil },
	} {
		lease := DefaultConfig(1, 1).LeaseDuration
		for after, want := range map[time.Duration]error{lease - 1: nil, lease: ErrRetry} {
			n := newServingPrimary(inSync(1, 2))
			storeUncommitted(t, n)
			if !wait(n) {
				t.Fatalf("%s does not wait for the entry", name)
			}
			n.Receive(2, 1, &AckBatch{Acks: []Ack{{Term: 10, Seq: 1}}}, start.Add(after))
			if resp := responseFor(t, n, 2); resp.Err != want || want == nil && !resp.Outcome.Failed && !resp.Record.Found {
				t.Errorf("%s, committed after %v: got %+v, want error %v", name, after, resp, want)
			}
		}
	}
}

// The entry is on only one disk, so the write cannot be acknowledged. But it is committed, so it has not failed either.
func TestCommitBelowMinInSyncHasUnknownOutcome(t *testing.T) {
	m := inSync(1, 2)
	m.Rows[0].MinInSync = 2
	n := newServingPrimary(m)
	storeUncommitted(t, n)
	n.SetMap(nextMap(n, func(row *partition.Row) { row.InSync = row.InSync[:1] }), start)
	if resp := responseFor(t, n, 1); !errors.Is(resp.Err, partition.ErrUnknown) {
		t.Errorf("got %+v, want %v", resp, partition.ErrUnknown)
	}
}

// The next primary commits the entry if it has received it.
func TestPendingWriteAtTermEndHasUnknownOutcome(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	storeUncommitted(t, n)
	n.SetMap(nextMap(n, func(row *partition.Row) { row.Primary, row.Term = 2, 11 }), start)
	if resp := responseFor(t, n, 1); !errors.Is(resp.Err, partition.ErrUnknown) {
		t.Errorf("got %+v, want %v", resp, partition.ErrUnknown)
	}
}

// Each round of persistCommits costs every node an fsync, which delays client writes.
func TestCommitSequencesOfManyPartitionsArePersistedTogether(t *testing.T) {
	const partitions = 64
	m := onePartition(1)
	m.Settings.Partitions = partitions
	for len(m.Rows) < partitions {
		m.Rows = append(m.Rows, m.Rows[0])
	}
	n := newServingPrimary(m)

	times, persisted := 0, make(map[partition.ID]bool)
	for tick := range 100 { // 10 s: one write every 100 ms, each in another partition
		now := start.Add(time.Duration(tick) * 100 * time.Millisecond)
		if tick < partitions {
			op := putOp(uint64(tick + 1))
			for i := 0; partition.Of(op.Key, partitions) != partition.ID(tick); i++ {
				op.Key = fmt.Appendf(nil, "%d", i)
			}
			if accepted, _, err := n.Propose(1, op, Lookup{}, now, 1000); !accepted {
				t.Fatal(err)
			}
			n.Stored(n.Writes(0), now)
		}

		n.Tick(now)
		writes := n.Writes(0)
		for _, w := range writes {
			persisted[w.Partition] = true
		}
		times += min(len(writes), 1)
		n.Stored(writes, now)
	}

	if len(persisted) != partitions || times > 10 {
		t.Errorf("in 10 s %d partitions were persisted in %d ticks, want %d in 10 at most", len(persisted), times, partitions)
	}
}

// The message with the commit sequence may be lost with its connection.
func TestCommitSequenceIsPersistedAgainAfterMessageLoss(t *testing.T) {
	n := newServingPrimary(onePartition(1, 2))
	now := start
	if accepted, _, err := n.Propose(1, putOp(1), Lookup{}, now, 1000); !accepted {
		t.Fatal(err)
	}
	n.Stored(n.Writes(0), now)

	persists := func(ticks int) (count int) {
		for range ticks {
			now = now.Add(100 * time.Millisecond)
			n.Tick(now)
			writes := n.Writes(0)
			count += len(writes)
			n.Stored(writes, now)
		}
		return count
	}

	if got := persists(15); got != 1 {
		t.Fatalf("the commit was persisted %d times, want once", got)
	}

	n.ReportMessageLoss(2, now)
	if got := persists(15); got != 1 {
		t.Errorf("after the connection broke, the commit was persisted %d times, want once", got)
	}
	if got := persists(50); got != 0 {
		t.Errorf("the commit was persisted %d more times without a reason", got)
	}
}

package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// A message that is too large for its lane would be lost, and all writes of the node would wait until it is
// sent again.
func TestEntriesOfManyPartitionsFitTheirLane(t *testing.T) {
	const (
		partitions = 4
		value      = largeEntry - 200 // one that still goes by Small
		smallBody  = 1 << 20          // transport's limit for a message there
	)
	m := onePartition(1, 2)
	m.Settings.Partitions = partitions
	m.Table[0].InSync = m.Table[0].Target
	for len(m.Table) < partitions {
		m.Table = append(m.Table, m.Table[0])
	}
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	for id := range partition.ID(partitions) {
		n.Receive(2, 1, &Report{Partition: id, Term: 10}, start)
	}
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9}, start)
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
			if accepted, _, err := n.Propose(Ticket(i), op, Seen{}, start, 1000); !accepted {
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

// A lost node gets the missing entries when it sends something again.
func TestEntriesAreNotRepeatedToALostNode(t *testing.T) {
	m := onePartition(1, 2)
	m.Settings.Partitions = 1
	m.Table[0].InSync = m.Table[0].Target
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	n.Receive(2, 1, &Report{Term: 10}, start)
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9}, start)
	if accepted, _, err := n.Propose(1, putOp(1), Seen{}, start, 1000); !accepted {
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
		t.Errorf("sent %d times to a lost node, want none", got)
	}
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: now, Taken: 9}, now)
	if got := sent(time.Second); got == 0 {
		t.Error("sent nothing to a node that was heard again")
	}
}

func TestAFullLearnerIsFedNothingUntilItHasSpace(t *testing.T) {
	n := served(onePartition(1, 2))
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9, Full: true}, start)
	n.Receive(2, 1, &Report{Term: 10, Number: 1}, start)
	begun := func(from, to health.Instant) bool {
		for now := from; now < to; now = now.Add(50 * time.Millisecond) {
			n.Tick(now)
			messages := n.Messages()
			if r := n.Ready(); len(r.Changes)+len(r.Jobs)+len(messages) > 0 {
				return true
			}
		}
		return false
	}
	n.Messages()
	n.Ready()
	if begun(start, start.Add(5*time.Second)) {
		t.Error("the full learner is fed or grown")
	}
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9}, start.Add(5*time.Second))
	if !begun(start.Add(5*time.Second), start.Add(10*time.Second)) {
		t.Error("a learner with space again is left alone")
	}
}

// withCopiesToMake returns node 1 as the only copy of some partitions. Node 2 must get a copy of all of them.
func withCopiesToMake(partitions int) (*Node, *partition.Map) {
	m := onePartition(1, 2)
	m.Settings.Partitions = partitions
	for len(m.Table) < partitions {
		m.Table = append(m.Table, m.Table[0])
	}
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	return n, m
}

// A new copy does not need entries that are older than 2 s and not among the last 32.
func TestANewCopyGetsAShortLog(t *testing.T) {
	n, _ := withCopiesToMake(1)
	f := filler{T: t, n: n}
	f.write(200, start)
	n.Tick(start.Add(n.cfg.LogRetention))
	f.write(35, start.Add(n.cfg.LogRetention))
	n.Tick(start.Add(2 * n.cfg.LogRetention))
	n.Ready()
	n.Receive(2, 1, &Report{Term: 10, Number: n.copies[0].primary.progress(2).number}, start.Add(2*n.cfg.LogRetention))
	jobs := n.Ready().Jobs
	if len(jobs) != 1 || !jobs[0].Reset || jobs[0].Tail != 200 {
		t.Errorf("of 235 entries the last 35 are young: began %+v, want a transfer of the whole copy, with the log after entry 200", jobs)
	}
}

func TestACopyThatWritesWaitForIsMadeFirst(t *testing.T) {
	n, m := withCopiesToMake(7)
	m.Table[6].MinInSync = 2
	for id := range partition.ID(7) {
		n.Receive(2, 1, &Report{Partition: id, Term: 10, Number: n.copies[id].primary.progress(2).number, NeedsAll: true}, start)
	}
	var order []partition.ID
	for range 7 {
		for _, job := range n.Ready().Jobs {
			if job.Kind == JobTransfer {
				order = append(order, job.Partition)
				n.JobDone(job, JobResult{Err: errors.New("cannot be read")}, start)
			}
		}
	}
	if want := []partition.ID{0, 1, 2, 3, 6, 4, 5}; !slices.Equal(order, want) {
		t.Errorf("transfers in the order %v, want %v: four begin, and then the one that is urgent", order, want)
	}
}

// transfersBegun returns the transfers that the node has begun since the last call.
func transfersBegun(n *Node) []Job {
	return slices.DeleteFunc(n.Ready().Jobs, func(job Job) bool { return job.Kind != JobTransfer })
}

func TestAQueuedTransferBeginsWhenWritesComeToWaitForIt(t *testing.T) {
	n, m := withCopiesToMake(7)
	for id := range partition.ID(7) {
		n.Receive(2, 1, &Report{Partition: id, Term: 10, Number: n.copies[id].primary.progress(2).number, NeedsAll: true}, start)
	}
	if jobs := transfersBegun(n); len(jobs) != n.cfg.MaxTransfers {
		t.Fatalf("began %+v", jobs)
	}
	m.Table[5].MinInSync = 2
	n.Tick(start.Add(tick))
	if jobs := transfersBegun(n); len(jobs) != 1 || jobs[0].Partition != 5 || !jobs[0].Urgent {
		t.Errorf("began %+v, want an urgent transfer of partition 5", jobs)
	}
}

func TestDuringAnUpgradeARepeatedSnapshotIsNotSlowed(t *testing.T) {
	for level, want := range map[partition.Level][]bool{3: {false, true}, partition.CapacityLevel: {false, false}} {
		n, m := withCopiesToMake(1)
		m.Level = level
		var urgent []bool
		for pr := n.copies[0].primary.progress(2); len(urgent) < len(want); pr.probe() {
			n.Receive(2, 1, &Report{Term: 10, Number: pr.number, NeedsAll: true}, start)
			n.JobDone(transfersBegun(n)[0], JobResult{Chunk: &Chunk{Head: &partition.TransferHead{Reset: true}}}, start)
			urgent = append(urgent, n.Ready().Jobs[0].Urgent)
		}
		if !slices.Equal(urgent, want) {
			t.Errorf("level %d: the snapshots are urgent: %v, want %v", level, urgent, want)
		}
	}
}

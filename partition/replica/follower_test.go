package replica

import (
	"testing"

	"pipelinedht/partition"
)

// highestAck stores a node's writes, reports a broken connection to node 1, and returns the highest sequence that the
// node acknowledges meanwhile.
func highestAck(n *Node) (highest partition.Seq) {
	n.Stored(n.Writes(start), start)
	n.ReportMessageLoss(1, start)
	for _, out := range n.Messages() {
		if batch, ok := out.Message.(*AckBatch); ok {
			for _, a := range batch.Acks {
				highest = max(highest, a.Seq)
			}
		}
	}
	return highest
}

// The new primary may assign the same sequences to other entries, and would count a late Ack for those.
func TestFollowerDoesNotAckEntriesOfEarlierTerm(t *testing.T) {
	n, m := New(DefaultConfig(2, 1), nil, start), inSync(1, 2, 3)
	m.Rows[0].Primary = 3
	n.SetMap(m, start)
	entry := partition.Entry{ID: partition.EntryID{Term: 10, Seq: 1}}
	n.Receive(3, 1, &AppendBatch{[]Append{{Term: 10, Entries: []partition.Entry{entry}}}}, start)
	m = inSync(1, 2)
	m.Version, m.Rows[0].Epoch, m.Rows[0].Term = 11, 11, 11
	n.SetMap(m, start)
	if got := highestAck(n); got != 0 || n.Applied(0) != 1 {
		t.Errorf("%d entries are stored, and %d acknowledged; want 1 and 0", n.Applied(0), got)
	}
}

func TestFollowerDoesNotResendOldAcksAfterSnapshot(t *testing.T) {
	n, m := New(DefaultConfig(2, 1), nil, start), onePartition(1, 2)
	n.SetMap(m, start)
	entry := partition.Entry{ID: partition.EntryID{Term: 10, Seq: 1}}
	n.Receive(1, 1, &AppendBatch{[]Append{{Term: 10, Entries: []partition.Entry{entry}}}}, start)
	if got := highestAck(n); got != 1 {
		t.Fatalf("%d entries are acknowledged, want 1", got)
	}
	empty := &partition.TransferHead{Reset: true, Position: partition.PositionAfter(partition.EntryID{})}
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Last: true, Head: empty}, start)
	if got := highestAck(n); got != 0 {
		t.Errorf("the empty replica acknowledges %d entries", got)
	}
}

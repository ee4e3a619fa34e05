package replica

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// Entry 2 waits for a follower's disk when a snapshot takes the follower back to entry 1. The primary resends entry 2
// once it has the ChunkAck, and would count an older Ack for it.
func TestFollowerSendsNoStaleAckAfterAcknowledgingSnapshot(t *testing.T) {
	entry := func(seq partition.Seq) partition.Entry {
		return partition.Entry{ID: partition.EntryID{Term: 10, Seq: seq}, Kind: partition.EntryPut, Key: []byte("k")}
	}
	first := entry(1)

	for _, storedBefore := range []bool{false, true} {
		n := New(DefaultConfig(2, 1), nil, start)
		n.SetMap(onePartition(1, 2), start)
		n.Receive(1, 1, &AppendBatch{[]Append{{Term: 10, Entries: []partition.Entry{first, entry(2)}}}}, start)
		old := n.Writes(start)
		if storedBefore { // its Ack waits for the loop that sends
			n.Stored(old, start)
		}

		n.ReportCorruption(0)
		head := &partition.TransferHead{Reset: true, Records: []partition.LogRecord{first.LogRecord}, Position: partition.Position{Last: first.ID}}
		n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Last: true, Head: head}, start)
		if !storedBefore {
			n.Stored(old, start)
			if durable := n.Applied(0); durable != 0 {
				t.Errorf("a write from before the transfer has made entry %d durable", durable)
			}
		}
		n.Stored(n.Writes(start), start)

		var last Message
		for _, out := range append(n.Ready().Control, n.Messages()...) { // in the order in which they leave
			switch out.Message.(type) {
			case *AckBatch, *ChunkAck:
				last = out.Message
			}
		}
		if _, ok := last.(*ChunkAck); !ok {
			t.Errorf("stored before the transfer: %v; the last acknowledgement is %+v, want that of the chunk", storedBefore, last)
		}
	}
}

func TestDeltaDoesNotCompleteInterruptedSnapshot(t *testing.T) {
	terms := []partition.TermStart{{Term: 5, First: 1}}
	had := partition.Position{Last: partition.EntryID{Term: 5, Seq: 40}, LogStart: 1, Terms: terms}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: had}, start)
	n.SetMap(onePartition(1, 2), start)
	head := func(reset bool, after partition.Seq) *partition.TransferHead {
		h := &partition.TransferHead{Reset: reset, After: partition.EntryID{Term: 5, Seq: after}, Position: partition.Position{
			Last: partition.EntryID{Term: 5, Seq: 40}, LogStart: 31, Terms: terms,
		}}
		for seq := after + 1; seq <= 40; seq++ {
			h.Records = append(h.Records, partition.LogRecord{
				ID: partition.EntryID{Term: 5, Seq: seq}, Kind: partition.EntryPut, Key: []byte("x"),
			})
		}
		return h
	}
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Head: head(true, 30)}, start)
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 2, Last: true, Head: head(false, 35)}, start)
	if c := n.replicas[0]; c.log.Missing == nil || !c.log.Missing.Everything {
		t.Errorf("missing after it: %+v, want everything", c.log.Missing)
	}
}

// The first chunk of a delta cuts the diverged entries from the log, but their values stay until their own chunk comes.
func TestFollowerStillReportsDivergedKeysAfterInterruptedTransfer(t *testing.T) {
	interrupted := logUpTo(40)
	interrupted.Missing = &partition.Missing{After: 35, Keys: [][]byte{[]byte("diverged")}}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: interrupted}, start)
	n.SetMap(onePartition(1, 2), start)
	n.Receive(1, 1, &Query{Term: 10, Number: 1, Log: logUpTo(50)}, start.Add(n.cfg.TakeoverDelay))
	n.Messages()

	n.replica(0).onKeysListed(1, [][]byte{[]byte("logged")})

	var reported []string
	for _, out := range n.Messages() {
		if report, ok := out.Message.(*Report); ok {
			for _, key := range report.Keys {
				reported = append(reported, string(key))
			}
		}
	}
	slices.Sort(reported)
	if want := []string{"diverged", "logged"}; !slices.Equal(reported, want) {
		t.Errorf("the Report has the keys %q, want %q", reported, want)
	}
}

// Node 3 was offline while the primary's disk was rolled back to entry 100. Its later entries are rescued when it
// returns. So the next primary, whose log is short, must know that term 10 began with entry 101.
func TestReplicaBuiltFromSnapshotRecognizesEntriesLostInRollback(t *testing.T) {
	lost := partition.EntryID{Term: 7, Seq: 110}
	from := partition.Position{
		Last: partition.EntryID{Term: 10, Seq: 200}, LogStart: 50, Commit: 200,
		Terms: []partition.TermStart{{Term: 7, First: 49}, {Term: 10, First: 101}},
	}
	n := New(DefaultConfig(2, 1), nil, start)
	n.SetMap(onePartition(1, 2), start)
	head := &partition.TransferHead{Reset: true, After: from.Last, Position: from}
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Last: true, Head: head}, start)
	if log := n.replicas[0].log; !from.Lacks(lost) || !log.Lacks(lost) || log.Lacks(partition.EntryID{Term: 7, Seq: 90}) {
		t.Errorf("the log %+v does not tell that the partition never had %v", log, lost)
	}
}

func TestReceivedChunkBytesCountAsPendingUntilStored(t *testing.T) {
	n := New(DefaultConfig(2, 1), nil, start)
	n.SetMap(onePartition(1, 2), start)
	values := []partition.KeyState{{Key: []byte("k"), Found: true, Value: make([]byte, 999)}}
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Head: &partition.TransferHead{Reset: true}, Values: values}, start)
	for range 2 { // the second one is a duplicate
		n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Index: 1, Values: values}, start)
	}
	writes, before := n.Writes(start), n.UnstoredChunkBytes()
	n.Stored(writes, start)
	if after := n.UnstoredChunkBytes(); before != 2000 || after != 0 {
		t.Errorf("%d bytes while two chunks of 1000 are stored, and %d afterwards", before, after)
	}
}

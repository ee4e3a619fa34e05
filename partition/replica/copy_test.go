package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// givenUp returns the map after m in which the partition's data were given up at version v, with an empty copy on node at.
func givenUp(m *partition.Map, v partition.Version, at partition.NodeID) *partition.Map {
	next := *m
	next.Version = v
	row := m.Table[0]
	row.Epoch, row.Term, row.ResetAt = partition.Epoch(v), partition.Term(v), v
	row.Primary, row.InSync, row.Target = at, []partition.NodeID{at}, []partition.NodeID{at}
	next.Table = []partition.Row{row}
	return &next
}

// before returns the position of a copy that was written to in term 5.
func before() partition.Position {
	return partition.Position{
		Last: partition.EntryID{Term: 5, Seq: 50}, LogStart: 1, Commit: 50,
		Terms: []partition.TermStart{{Term: 5, First: 1}},
	}
}

// expectVoid checks that the node deletes its copy, and then serves an empty one.
func expectVoid(t *testing.T, n *Node, v partition.Term) {
	t.Helper()
	writes := n.Writes(0)
	if len(writes) != 1 || !writes[0].Drop {
		t.Fatalf("writes: %+v, want a Drop", writes)
	}
	n.Tick(start)
	if err := n.CheckRead(0, v, []byte("k"), start); err == nil {
		t.Fatal("a read may be answered before the deletion is stored")
	}
	n.Stored(writes, start)
	if err := n.CheckRead(0, v, []byte("k"), start); err != nil {
		t.Fatalf("after it: %v", err)
	}
	if c := n.copies[0]; c.log.Last != (partition.EntryID{}) || c.log.Missing != nil {
		t.Fatalf("served from %+v, incomplete %+v, want an empty copy", c.log.Last, c.log.Missing)
	}
}

func TestACopyIsDeletedWhenItsPartitionBeginsAnew(t *testing.T) {
	incomplete := before()
	incomplete.Missing = &partition.Missing{Everything: true}
	for name, had := range map[string]partition.Position{"a complete one": before(), "an incomplete one": incomplete} {
		t.Run(name, func(t *testing.T) {
			n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: had}, start)
			m := onePartition(1, 2)
			n.SetMap(m, start)
			if writes := n.Writes(0); len(writes) > 0 {
				t.Fatalf("writes before: %+v", writes)
			}
			n.SetMap(givenUp(m, 20, 2), start)
			expectVoid(t, n, 20)
		})
	}
}

func TestACopyThatWasAwayWhenItsPartitionBeganAnewIsDeleted(t *testing.T) {
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: before()}, start)
	n.SetMap(givenUp(onePartition(1, 2), 20, 2), start)
	expectVoid(t, n, 20)
}

func TestACopyFromAfterItsPartitionBeganAnewIsKept(t *testing.T) {
	since := partition.Position{
		Last: partition.EntryID{Term: 20, Seq: 3}, LogStart: 1, Terms: []partition.TermStart{{Term: 20, First: 1}},
	}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: since}, start)
	n.SetMap(givenUp(onePartition(1, 2), 20, 2), start)
	if writes := n.Writes(0); len(writes) > 0 {
		t.Fatalf("writes: %+v", writes)
	}
	if err := n.CheckRead(0, 20, []byte("k"), start); err != nil {
		t.Fatal(err)
	}
}

func TestACopyWithoutAPlaceIsDeletedWhenItsPartitionBeginsAnew(t *testing.T) {
	n := New(DefaultConfig(3, 1), map[partition.ID]partition.Position{0: before()}, start)
	m := onePartition(1, 2)
	m.Peers = append(m.Peers, partition.Peer{ID: 3, Incarnation: 1, UpAt: 9})
	n.SetMap(m, start)
	n.SetMap(givenUp(m, 20, 2), start)
	if writes := n.Writes(0); len(writes) != 1 || !writes[0].Drop || n.copies[0] != nil {
		t.Fatalf("writes: %+v, want a Drop", writes)
	}
}

func TestACopyBegunAnewSaysNothingBeforeTheOldOneIsDeleted(t *testing.T) {
	had := partition.Position{Last: partition.EntryID{Term: 5, Seq: 50}, LogStart: 1, Terms: []partition.TermStart{{Term: 5, First: 1}}}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: had}, start)
	without := onePartition(1, 2)
	without.Table[0].Target = without.Table[0].Target[:1]
	n.SetMap(without, start)
	n.Receive(1, 1, &Drop{Term: 10, Since: 10, Log: had}, start)
	deletion := n.Writes(0)
	if len(deletion) != 1 || !deletion[0].Drop {
		t.Fatalf("writes: %+v, want a Drop", deletion)
	}
	again := onePartition(1, 2)
	again.Version = 11
	n.SetMap(again, start)
	if messages := n.Messages(); len(messages) > 0 {
		t.Errorf("before the deletion is stored: %+v", messages)
	}
	n.Stored(deletion, start)
	messages := n.Messages()
	if len(messages) != 1 {
		t.Fatalf("after it: %d messages, want the position", len(messages))
	}
	if p, ok := messages[0].Message.(*Report); !ok || p.Last != (partition.EntryID{}) {
		t.Errorf("after it: %+v, want the position of an empty copy", messages[0].Message)
	}
}

func TestADamagedPrimaryGivesItsTermUpToAnotherCopy(t *testing.T) {
	n := served(inSync(1, 2))
	if err := n.CheckRead(0, 10, []byte("k"), start); err != nil {
		t.Fatal(err)
	}
	n.Ready()
	if !n.Damaged(0) || n.Damaged(0) {
		t.Error("Damaged reports no news the first time, or news twice")
	}
	if err := n.CheckRead(0, 10, []byte("k"), start); err == nil {
		t.Error("a read may be answered by the damaged copy")
	}
	steppedDown := false
	for _, out := range n.Ready().Control {
		_, ok := out.Message.(*StepDown)
		steppedDown = steppedDown || ok && out.To == 2
	}
	if !steppedDown {
		t.Error("the other copy was not told to take over")
	}
	for now := start; now < start.Add(time.Minute); now = now.Add(50 * time.Millisecond) {
		n.Tick(now)
	}
	if r := n.Ready(); len(r.Changes) > 0 {
		t.Errorf("proposed %+v, want that it waits for the other copy", r.Changes)
	}
}

func TestADamagedLastCopyServesWhatCanBeRead(t *testing.T) {
	n := served(onePartition(1))
	n.Damaged(0)
	n.Tick(start.Add(time.Second))
	if err := n.CheckRead(0, 10, []byte("k"), start.Add(time.Second)); err != nil {
		t.Errorf("a read: %v", err)
	}
}

// A proposal that was on its way when the damage was found may leave the damaged copy alone in the set.
func TestADamagedCopyThatBecomesTheLastServesAgain(t *testing.T) {
	m := inSync(1, 2)
	n := served(m)
	n.Damaged(0)
	alone := *m
	alone.Version, alone.Table = 11, []partition.Row{m.Table[0]}
	alone.Table[0].InSync, alone.Table[0].Epoch = m.Table[0].Target[:1], 11
	n.SetMap(&alone, start)
	n.Tick(start.Add(50 * time.Millisecond))
	if c := n.Ready().Changes; len(c) != 1 || !c[0].NewTerm {
		t.Fatalf("proposed %+v, want a new term", c)
	}
	again := alone
	again.Version, again.Table = 12, []partition.Row{alone.Table[0]}
	again.Table[0].Epoch, again.Table[0].Term = 12, 12
	n.SetMap(&again, start)
	n.Resolved(start)
	n.Tick(start.Add(100 * time.Millisecond))
	if err := n.CheckRead(0, 12, []byte("k"), start.Add(100*time.Millisecond)); err != nil {
		t.Errorf("a read in the new term: %v", err)
	}
}

func TestADamagedFollowerIsDroppedAndGivenTheWholeCopy(t *testing.T) {
	n := served(inSync(1, 2))
	n.Receive(2, 1, &Report{Term: 10, NeedsAll: true}, start)
	r := n.Ready()
	if len(r.Changes) != 1 || len(r.Changes[0].InSync) != 1 || r.Changes[0].Primary != 1 {
		t.Fatalf("proposed %+v, want the set without node 2", r.Changes)
	}
	m := onePartition(1, 2)
	m.Version, m.Table[0].Epoch = 11, 11
	n.SetMap(m, start)
	n.Resolved(start)
	n.Tick(start.Add(time.Second))
	for _, job := range n.Ready().Jobs {
		if job.Kind == JobTransfer && job.To == 2 && job.Reset {
			return
		}
	}
	t.Error("no transfer of the whole copy was begun")
}

func TestADamagedCopyIsDeletedBeforeItIsReplaced(t *testing.T) {
	terms := []partition.TermStart{{Term: 5, First: 1}}
	had := partition.Position{Last: partition.EntryID{Term: 5, Seq: 50}, LogStart: 1, Terms: terms}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: had}, start)
	n.SetMap(onePartition(1, 2), start)
	n.Damaged(0)
	n.Writes(0)
	whole := &partition.TransferHead{Reset: true, Position: partition.Position{LogStart: 1}}
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Last: true, Head: whole}, start)
	writes := n.Writes(0)
	if len(writes) != 2 || !writes[0].Drop || writes[1].Chunk == nil {
		t.Fatalf("writes: %+v, want the old copy dropped, then the chunk", writes)
	}
	n.Stored(writes, start)
	if n.Status().Damaged != 0 {
		t.Error("the new copy counts as damaged")
	}
	for _, out := range n.Messages() {
		if _, ok := out.Message.(*ChunkAck); ok {
			return
		}
	}
	t.Error("the chunk is not acknowledged")
}

// Entry 2 waits for a follower's disk when a transfer puts the follower back to entry 1. The primary sends entry 2
// again once it has the ChunkAck. It would take an older Ack of that entry for the answer.
func TestNoAckOfAReplacedCopyFollowsTheTransfer(t *testing.T) {
	entry := func(seq partition.Seq) partition.Entry {
		return partition.Entry{LogRecord: partition.LogRecord{ID: partition.EntryID{Term: 10, Seq: seq}, Kind: partition.EntryPut, Key: []byte("k")}}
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
		n.Damaged(0)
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

// An Ack may also come late by a connection that has broken. So the transfer must have all that it may be about.
func TestADamagedCopyIsReplacedWithAllThatItWasSent(t *testing.T) {
	n := served(inSync(1, 2))
	if accepted, _, err := n.Propose(1, putOp(1), Seen{}, start, 1000); !accepted {
		t.Fatal(err)
	}
	n.Messages()
	lagging := n.Writes(start)
	n.Receive(2, 1, &Report{Term: 10, NeedsAll: true}, start)
	n.Ready()
	dropped := onePartition(1, 2)
	dropped.Version, dropped.Table[0].Epoch = 11, 11
	n.SetMap(dropped, start)
	n.Resolved(start)
	transfers := func(now health.Instant) bool {
		n.Tick(now)
		return slices.ContainsFunc(n.Ready().Jobs, func(j Job) bool { return j.Kind == JobTransfer })
	}
	if transfers(start.Add(time.Second)) {
		t.Error("a transfer begins without the entry that the primary has yet to store")
	}
	n.Stored(lagging, start.Add(time.Second))
	if !transfers(start.Add(time.Second).Add(tick)) {
		t.Error("no transfer begins when the entry is stored")
	}
}

func TestADamagedLastCopyIsNotServedAsAnEmptyOne(t *testing.T) {
	damaged := partition.Position{LogStart: 1, Missing: &partition.Missing{Everything: true}}
	n := New(DefaultConfig(1, 1), map[partition.ID]partition.Position{0: damaged}, start)
	n.SetMap(onePartition(1), start)
	for now := start; now < start.Add(time.Minute); now = now.Add(50 * time.Millisecond) {
		n.Tick(now)
		if err := n.CheckRead(0, 10, []byte("k"), now); err == nil {
			t.Fatalf("after %v a read may be answered", now-start)
		}
	}
	if r := n.Ready(); len(r.Changes) > 0 {
		t.Errorf("proposed: %+v", r.Changes)
	}
}

func TestATransferOfWhatIsMissingDoesNotCompleteAnEmptyCopy(t *testing.T) {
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
	if c := n.copies[0]; c.log.Missing == nil || !c.log.Missing.Everything {
		t.Errorf("missing after it: %+v, want everything", c.log.Missing)
	}
}

// A log keeps the newest 256 records, and everything of the last 2 s.
func TestALogKeepsWhatIsYoung(t *testing.T) {
	f := filler{T: t, n: afterOthers()}
	if upto := f.write(1000, start); upto != 0 {
		t.Errorf("at first: cut up to %d, want all kept", upto)
	}
	f.write(1, start.Add(f.n.cfg.LogRetention))
	if upto := f.write(1, start.Add(2*f.n.cfg.LogRetention)); upto != 1402-256 {
		t.Errorf("4 s later: cut up to %d, want %d", upto, 1402-256)
	}
}

// For feeds a log keeps the last minutes, as long as all logs of the node together have room.
func TestALogReachesBackForFeeds(t *testing.T) {
	for _, c := range []struct {
		records int
		after   time.Duration
		want    partition.Seq // up to where the log is cut
	}{
		{1 << 20, time.Minute, 0},
		{1 << 20, time.Hour, 1402 - 256},
		{600, time.Minute, 1402 - 600},
	} {
		f := filler{T: t, n: afterOthers()}
		f.n.cfg.MaxChangefeedRecords = c.records
		f.write(1000, start)
		f.write(1, start.Add(c.after/2))
		f.n.feedSeen = start.Add(c.after).Add(-time.Minute)
		if upto := f.write(1, start.Add(c.after)); upto != c.want {
			t.Errorf("%d records, after %v: cut up to %d, want %d", c.records, c.after, upto, c.want)
		}
	}
}

// The first chunk of a transfer has the whole log, so the log must have a limit.
func TestALogKeepsNoMoreThanATransferCanCarry(t *testing.T) {
	n := afterOthers()
	f := filler{T: t, n: n}
	if upto := f.write(7900, start); upto != 0 {
		t.Errorf("cut up to %d, want all kept so far", upto)
	}
	f.write(5000, start)
	if log := &n.copies[0].log; log.Last.Seq-log.LogStart >= maxLog {
		t.Errorf("the log reaches from %d to %d, want at most %d records", log.LogStart, log.Last.Seq, maxLog)
	}
}

// Node 3 was away while the disk of the primary went back to entry 100. The later entries that node 3 has are
// written again when it returns. So the next primary, whose log is short, must know that term 10 began with
// entry 101.
func TestANewCopyKnowsWhatItsPrimaryLacked(t *testing.T) {
	lost := partition.EntryID{Term: 7, Seq: 110}
	from := partition.Position{
		Last: partition.EntryID{Term: 10, Seq: 200}, LogStart: 50, Commit: 200,
		Terms: []partition.TermStart{{Term: 7, First: 49}, {Term: 10, First: 101}},
	}
	n := New(DefaultConfig(2, 1), nil, start)
	n.SetMap(onePartition(1, 2), start)
	head := &partition.TransferHead{Reset: true, After: from.Last, Position: from}
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Last: true, Head: head}, start)
	if log := n.copies[0].log; !from.Lacks(lost) || !log.Lacks(lost) || log.Lacks(partition.EntryID{Term: 7, Seq: 90}) {
		t.Errorf("the log %+v does not tell that the partition never had %v", log, lost)
	}
}

// acknowledged stores a node's writes, says that a connection to node 1 broke, and returns the highest
// sequence that the node acknowledges meanwhile.
func acknowledged(n *Node) (highest partition.Seq) {
	n.Stored(n.Writes(start), start)
	n.Lost(1, start)
	for _, out := range n.Messages() {
		if batch, ok := out.Message.(*AckBatch); ok {
			for _, a := range batch.Acks {
				highest = max(highest, a.Seq)
			}
		}
	}
	return highest
}

// The new primary may give the same sequences to other entries. It would take a late acknowledgement for
// theirs.
func TestEntriesOfAnEarlierTermAreNotAcknowledged(t *testing.T) {
	n, m := New(DefaultConfig(2, 1), nil, start), inSync(1, 2, 3)
	m.Table[0].Primary = 3
	n.SetMap(m, start)
	entry := partition.Entry{LogRecord: partition.LogRecord{ID: partition.EntryID{Term: 10, Seq: 1}}}
	n.Receive(3, 1, &AppendBatch{[]Append{{Term: 10, Entries: []partition.Entry{entry}}}}, start)
	m = inSync(1, 2)
	m.Version, m.Table[0].Epoch, m.Table[0].Term = 11, 11, 11
	n.SetMap(m, start)
	if got := acknowledged(n); got != 0 || n.Applied(0) != 1 {
		t.Errorf("%d entries are stored, and %d acknowledged; want 1 and 0", n.Applied(0), got)
	}
}

func TestACopyThatWasReplacedDoesNotRepeatOldAcknowledgements(t *testing.T) {
	n, m := New(DefaultConfig(2, 1), nil, start), onePartition(1, 2)
	n.SetMap(m, start)
	entry := partition.Entry{LogRecord: partition.LogRecord{ID: partition.EntryID{Term: 10, Seq: 1}}}
	n.Receive(1, 1, &AppendBatch{[]Append{{Term: 10, Entries: []partition.Entry{entry}}}}, start)
	if got := acknowledged(n); got != 1 {
		t.Fatalf("%d entries are acknowledged, want 1", got)
	}
	empty := &partition.TransferHead{Reset: true, Position: partition.PositionAfter(partition.EntryID{})}
	n.Receive(1, 1, &Chunk{Term: 10, Transfer: 1, Last: true, Head: empty}, start)
	if got := acknowledged(n); got != 0 {
		t.Errorf("the empty copy acknowledges %d entries", got)
	}
}

func TestChunksCountAsUnstoredUntilTheyAreDurable(t *testing.T) {
	n := New(DefaultConfig(2, 1), nil, start)
	n.SetMap(onePartition(1, 2), start)
	values := []partition.KeyState{{Key: []byte("k"), Found: true, Record: partition.Record{Value: make([]byte, 999)}}}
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

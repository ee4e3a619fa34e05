package replica

import (
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"pipelinedht/partition"
)

func TestWriteTooOldToDeduplicateIsAcceptedOnlyWithNewID(t *testing.T) {
	n := newSuccessorPrimary()
	op := putOp(1)
	op.MadeAfter = 149
	accepted, out, err := n.Propose(1, op, Lookup{}, start, 1000)
	if accepted || !errors.Is(err, partition.ErrOldID) || out.Commit != 400 {
		t.Errorf("made after 149, the log begins at 151: accepted %v, %v, commit %d; want ErrOldID, 400", accepted, err, out.Commit)
	}
	if jobs := n.Ready().Jobs; len(jobs) > 0 {
		t.Errorf("the log is read for it, which changes nothing: %v", jobs)
	}
	op.ID.Counter, op.MadeAfter = 2, out.Commit
	if accepted, _, err := n.Propose(2, op, Lookup{}, start, 1000); !accepted {
		t.Errorf("with a new ID: %v, want accepted", err)
	}
}

// A distant node knows a commit sequence that is 1,000 entries old. Its write is still executed, and only once.
func TestWriteFromLaggingNodeIsAppliedOnceOnBusyPartition(t *testing.T) {
	n, now := newServingPrimary(onePartition(1)), start
	f := filler{T: t, n: n}
	f.write(1500, now)
	op := putOp(1)
	op.MadeAfter = 500
	if accepted, _, err := n.Propose(1, op, Lookup{}, now, 1000); !accepted {
		t.Fatalf("made 1,000 entries ago: %v, want it accepted", err)
	}
	n.Stored(n.Writes(0), now)
	f.write(1000, now)
	op.Attempt = 2
	if accepted, out, err := n.Propose(1, op, Lookup{}, now, 1000); accepted || err != nil || out.Timestamp == 0 {
		t.Errorf("retried: %t, %+v, %v, want the first outcome", accepted, out, err)
	}
	for range 2 {
		now = now.Add(n.cfg.LogRetention)
		f.write(1000, now)
	}
	op.ID.Counter, op.Attempt = 3, 1
	if _, _, err := n.Propose(1, op, Lookup{}, now, 1000); !errors.Is(err, partition.ErrOldID) {
		t.Errorf("4 s later: %v, want ErrOldID", err)
	}
}

// A write whose response was lost with the previous primary is retried at the next one, after other writes.
func TestDedupeFindsWriteOfPreviousPrimary(t *testing.T) {
	n, now := newSuccessorPrimary(), start
	f := filler{T: t, n: n}
	repeated := func(counter uint64) *partition.Op {
		op := putOp(counter)
		op.Attempt, op.MadeAfter = 2, 200
		return op
	}
	f.write(1000, now)

	if _, _, err := n.Propose(1, repeated(1), Lookup{}, now, 1000); !errors.Is(err, partition.ErrUnavailable) {
		t.Fatalf("retried: %v, want ErrUnavailable until the log is read", err)
	}
	jobs := n.Ready().Jobs
	if len(jobs) != 1 || jobs[0].Kind != JobLog {
		t.Fatalf("jobs %+v, want the log to be read", jobs)
	}

	var records []partition.LogRecord
	for seq := partition.Seq(151); seq <= 400; seq++ {
		r := partition.LogRecord{ID: partition.EntryID{Term: 5, Seq: seq}, Kind: partition.EntryPut, Timestamp: partition.Timestamp(seq)}
		if seq == 300 {
			r.Op = putOp(1).ID
		}
		records = append(records, r)
	}
	n.JobDone(jobs[0], JobResult{Records: records}, now)

	if accepted, out, err := n.Propose(2, repeated(1), Lookup{}, now, 1000); accepted || err != nil || out.Timestamp != 300 {
		t.Errorf("retried: %t, %+v, %v, want the first outcome", accepted, out, err)
	}
	if accepted, _, err := n.Propose(3, repeated(2), Lookup{}, now, 1000); !accepted {
		t.Errorf("retried, of one that was lost: %v, want it executed", err)
	}
}

func TestDedupeRejectsAttemptOvertakenByRetry(t *testing.T) {
	n := newServingPrimary(onePartition(1))
	op := putOp(1)
	op.Kind, op.Attempt = partition.OpDelete, 2
	if accepted, out, err := n.Propose(1, op, Lookup{Read: true}, start, 1000); accepted || err != nil || out.Existed {
		t.Fatalf("second attempt to delete a missing key: %v, %+v, %v, want that nothing was there", accepted, out, err)
	}
	if accepted, _, err := n.Propose(2, putOp(2), Lookup{}, start, 1000); !accepted {
		t.Fatal(err)
	}
	op.Attempt = 1
	if accepted, out, err := n.Propose(3, op, Lookup{}, start, 1000); accepted || err == nil {
		t.Errorf("its first attempt, come late: %v, %+v, %v, want a rejection", accepted, out, err)
	}
}

// Operations of several nodes arrive in and out of order. A Go map is the model.
func TestDedupeMatchesMapModel(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		first := partition.Seq(200 + rng.IntN(1000))
		d, known := newDedupe(first), map[partition.OpID]partition.LogRecord{}

		record := func(seq partition.Seq) partition.LogRecord {
			r := partition.LogRecord{ID: partition.EntryID{Term: 3, Seq: seq}, Kind: partition.EntryPut, Timestamp: partition.Timestamp(seq)}
			for rng.IntN(10) > 0 && r.Op.Counter == 0 {
				op := partition.OpID{Node: 1 + partition.NodeID(rng.IntN(3)), Incarnation: 1, Counter: 1 + rng.Uint64N(4000)}
				if _, twice := known[op]; !twice {
					r.Op = op
					known[op] = r
				}
			}
			return r
		}

		check := func() {
			t.Helper()
			for counter := range uint64(4001) {
				id := partition.OpID{Node: partition.NodeID(rng.IntN(5)), Incarnation: 1, Counter: counter}
				want, there := known[id]
				seq, out, ok := d.find(&partition.Op{ID: id}, 0)
				if ok != there || seq != want.ID.Seq || out.Timestamp != want.Timestamp {
					t.Fatalf("seed %d: %v is %d, %+v, %t, want %+v", seed, id, seq, out, ok, want)
				}
			}
		}

		var older []partition.LogRecord
		for seq := first - 150; seq <= first; seq++ {
			older = append(older, record(seq))
		}
		d.load(older)

		for seq := first + 1; seq < first+1500; seq++ {
			r := record(seq)
			d.add(&r)
			if rng.IntN(300) == 0 {
				upto := d.from + partition.Seq(rng.IntN(len(d.ops)+1))
				d.trim(upto)
				for op, r := range known {
					if r.ID.Seq <= upto {
						delete(known, op)
					}
				}
				check()
			}
		}
		check()
	}
}

// commitsSent takes the node's messages. It returns the receivers of Commits, and the last such message.
func commitsSent(n *Node) (to []partition.NodeID, last *Commits) {
	for _, m := range n.Messages() {
		if c, ok := m.Message.(*Commits); ok {
			to, last = append(to, m.To), c
		}
	}
	return to, last
}

// Peers without a replica also need the commit sequences, because clients may write through them.
func TestCommitPositionsAreBroadcastToPeersWithoutReplica(t *testing.T) {
	m := onePartition(1)
	m.Peers = append(m.Peers, partition.Peer{ID: 4}, partition.Peer{ID: 5}, partition.Peer{ID: 6, State: partition.Down})
	n, now := newServingPrimary(m), start
	n.Tick(now)
	f := filler{T: t, n: n}

	for _, c := range []struct {
		entries int
		lost    bool          // a connection broke
		want    partition.Seq // 0: no node gets one
	}{{0, false, 0}, {1, false, 1}, {0, false, 0}, {200, false, 201}, {0, true, 201}, {0, false, 0}} {
		f.write(c.entries, now)
		if c.lost {
			n.ReportMessageLoss(5, now)
		}
		now = now.Add(n.cfg.HeartbeatInterval)
		n.Tick(now)

		to, got := commitsSent(n)
		if c.want == 0 {
			if got != nil {
				t.Errorf("%d entries: sent %+v, want nothing", f.written, got)
			}
			continue
		}
		want := &Commits{Version: m.Version, Partitions: []Committed{{0, c.want}}}
		if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(to, []partition.NodeID{4, 5}) {
			t.Errorf("%d entries: sent %+v to %v, want %+v to 4 and 5", f.written, got, to, want)
		}
	}
}

// An uncommitted entry may be lost with its primary. A later write could then reuse its sequence number, and MadeAfter
// would hide that write from deduplication.
func TestCommitBroadcastOmitsUncommittedEntries(t *testing.T) {
	m := onePartition(1)
	m.Peers = append(m.Peers, partition.Peer{ID: 4})
	n, now := newServingPrimary(m), start
	for counter := range uint64(100) {
		if accepted, _, err := n.Propose(Ticket(counter), putOp(counter+1), Lookup{}, now, 1000); !accepted {
			t.Fatal(err)
		}
	}
	writes := n.Writes(0)
	now = now.Add(n.cfg.HeartbeatInterval)
	n.Tick(now)
	if _, got := commitsSent(n); got != nil {
		t.Errorf("before it is stored: sent %+v, want nothing", got)
	}
	n.Stored(writes, now)
	now = now.Add(n.cfg.HeartbeatInterval)
	n.Tick(now)
	if _, got := commitsSent(n); got == nil || got.Partitions[0].Seq != 100 {
		t.Errorf("then: sent %+v, want all 100", got)
	}
}

// A write that is in flight when a new replica becomes primary is retried there. That replica must be able to tell
// that the write is new.
func TestNewReplicaGetsAllEntriesAfterLastAnnouncedCommit(t *testing.T) {
	for _, pause := range []int{1, 2, 5, 20} { // ticks between two entries
		m := onePartition(1)
		m.Peers = append(m.Peers, partition.Peer{ID: 4})
		n, now, heard := newServingPrimary(m), start, partition.Seq(0)
		f := filler{T: t, n: n}
		for i := range 4000 {
			now = now.Add(tick)
			if i%pause == 0 {
				f.write(1, now)
			}
			n.Tick(now)
			if _, got := commitsSent(n); got != nil {
				heard = got.Partitions[0].Seq
			}
			if after := n.replicas[0].trimPoint(n.cfg.newLogRecords()); after > heard {
				t.Fatalf("an entry every %v: after %d a new replica's log begins behind %d, others know of %d", time.Duration(pause)*tick, f.written, after, heard)
			}
		}
	}
}

func TestDedupeForgetsSendersWhoseEntriesAreAllTrimmed(t *testing.T) {
	const starts = 100
	d := newDedupe(0)
	idOf := func(seq partition.Seq) partition.OpID {
		return partition.OpID{Node: 2, Incarnation: partition.Incarnation((seq + 1) / 2), Counter: uint64(seq)}
	}
	for seq := partition.Seq(1); seq <= 2*starts; seq++ {
		d.add(&partition.LogRecord{ID: partition.EntryID{Term: 1, Seq: seq}, Op: idOf(seq)})
	}

	d.trim(2*starts - 1)

	if seq, _, found := d.find(&partition.Op{ID: idOf(2 * starts)}, 0); !found || seq != 2*starts || len(d.highest) != 1 {
		t.Errorf("found %t at %d, with %d origins; want the last entry, and only its origin", found, seq, len(d.highest))
	}
}

func TestWriteMadeAfterEndOfLogIsRejected(t *testing.T) {
	for name, c := range map[string]struct {
		attempt int
		after   time.Duration
		want    error
	}{
		"first attempt":              {1, 0, partition.ErrOldID},
		"retry":                      {2, 0, partition.ErrOldID},
		"retry at a deposed primary": {2, time.Minute, partition.ErrUnavailable},
	} {
		op := putOp(1)
		op.MadeAfter, op.Attempt = 1, c.attempt
		_, _, err := newServingPrimary(inSync(1, 2)).Propose(1, op, Lookup{}, start.Add(c.after), 1000)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

package replica

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"pipelinedht/partition"
)

// TestAWindowKeepsItsOrderAndFreesMemory pushes and drops entries at random. Entries that the window has
// returned must not change. Only a limited part of the dropped entries may stay in memory.
func TestAWindowKeepsItsOrderAndFreesMemory(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	w := window{base: partition.EntryID{Term: 1, Seq: 100}}
	type sent struct {
		first   partition.Seq
		entries []partition.Entry
	}
	var handedOut []sent
	for step := range 5000 {
		if rng.IntN(100) < 55-step/2500*20 {
			seq := w.last() + 1
			e := partition.Entry{Value: make([]byte, rng.IntN(4000))}
			e.ID, e.Key = partition.EntryID{Term: 1, Seq: seq}, fmt.Append(nil, seq)
			if one := w.push(e); len(one) != 1 || one[0].ID.Seq != seq {
				t.Fatalf("push returns %d entries, want the one pushed", len(one))
			}
		} else {
			w.drop(w.base.Seq + partition.Seq(rng.IntN(4)))
		}
		if after := w.base.Seq + partition.Seq(rng.IntN(len(w.entries)+1)); after < w.last() {
			prev, entries, _ := w.next(after, largeEntry)
			if prev.Seq != after {
				t.Fatalf("entries after %d follow %v", after, prev)
			}
			handedOut = append(handedOut, sent{after + 1, entries})
		}
		if w.garbage > max(maxGarbage, w.bytes/2) || len(w.entries) == 0 && w.entries != nil {
			t.Fatalf("%d bytes let go are still held, beside %d", w.garbage, w.bytes)
		}
	}
	for _, s := range handedOut {
		for i, e := range s.entries {
			if want := s.first + partition.Seq(i); e.ID.Seq != want || string(e.Key) != fmt.Sprint(want) {
				t.Fatalf("entry %d became %v", want, e.ID)
			}
		}
	}
}

// A large entry travels alone, so that small ones do not wait behind it in one message.
func TestALargeEntryTravelsAlone(t *testing.T) {
	w := window{}
	for seq, size := range []int{10, 10, largeEntry, 10} {
		w.push(partition.Entry{LogRecord: partition.LogRecord{ID: partition.EntryID{Term: 1, Seq: partition.Seq(seq + 1)}}, Value: make([]byte, size)})
	}
	var got []int
	for after := partition.Seq(0); after < w.last(); {
		_, entries, _ := w.next(after, largeEntry)
		got = append(got, len(entries))
		after += partition.Seq(len(entries))
	}
	if fmt.Sprint(got) != "[2 1 1]" {
		t.Errorf("messages of %v entries, want 2, 1 and 1", got)
	}
}

// Each note costs an fsync on each node, for which clients wait.
func TestCommitsOfAllPartitionsAreNotedTogether(t *testing.T) {
	const partitions = 64
	m := onePartition(1)
	m.Settings.Partitions = partitions
	for len(m.Table) < partitions {
		m.Table = append(m.Table, m.Table[0])
	}
	n := served(m)
	times, noted := 0, make(map[partition.ID]bool)
	for tick := range 100 { // 10 s: one write every 100 ms, each in another partition
		now := start.Add(time.Duration(tick) * 100 * time.Millisecond)
		if tick < partitions {
			op := putOp(uint64(tick + 1))
			for i := 0; partition.Of(op.Key, partitions) != partition.ID(tick); i++ {
				op.Key = fmt.Appendf(nil, "%d", i)
			}
			if accepted, _, err := n.Propose(1, op, Seen{}, now, 1000); !accepted {
				t.Fatal(err)
			}
			n.Stored(n.Writes(0), now)
		}
		n.Tick(now)
		writes := n.Writes(0)
		for _, w := range writes {
			noted[w.Partition] = true
		}
		times += min(len(writes), 1)
		n.Stored(writes, now)
	}
	if len(noted) != partitions || times > 10 {
		t.Errorf("in 10 s %d partitions were noted in %d ticks, want %d in 10 at most", len(noted), times, partitions)
	}
}

// The message that tells another copy of a commit may be lost with its connection.
func TestACommitIsNotedAgainWhenAConnectionBreaks(t *testing.T) {
	n := served(onePartition(1, 2))
	now := start
	if accepted, _, err := n.Propose(1, putOp(1), Seen{}, now, 1000); !accepted {
		t.Fatal(err)
	}
	n.Stored(n.Writes(0), now)
	notes := func(ticks int) (count int) {
		for range ticks {
			now = now.Add(100 * time.Millisecond)
			n.Tick(now)
			writes := n.Writes(0)
			count += len(writes)
			n.Stored(writes, now)
		}
		return count
	}
	if got := notes(15); got != 1 {
		t.Fatalf("the commit was noted %d times, want once", got)
	}
	n.Lost(2, now)
	if got := notes(15); got != 1 {
		t.Errorf("after the connection broke, the commit was noted %d times, want once", got)
	}
	if got := notes(50); got != 0 {
		t.Errorf("the commit was noted %d more times without a reason", got)
	}
}

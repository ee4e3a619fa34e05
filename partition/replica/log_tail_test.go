package replica

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"pipelinedht/partition"
)

// Entries are pushed and dropped at random. Entries that the tail has returned must not change, and dropped entries may
// hold only a bounded amount of memory.
func TestLogTailKeepsOrderAndFreesMemory(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	w := logTail{base: partition.EntryID{Term: 1, Seq: 100}}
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
			prev, entries, _ := w.next(after, defaultLargeEntry)
			if prev.Seq != after {
				t.Fatalf("entries after %d follow %v", after, prev)
			}
			handedOut = append(handedOut, sent{after + 1, entries})
		}
		if w.garbage > max(maxGarbage, w.bytes/2) || len(w.entries) == 0 && w.entries != nil {
			t.Fatalf("%d dropped bytes are still held, beside %d", w.garbage, w.bytes)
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
func TestLogTailSendsLargeEntryAlone(t *testing.T) {
	w := logTail{}
	for seq, size := range []int{10, 10, defaultLargeEntry, 10} {
		w.push(partition.Entry{ID: partition.EntryID{Term: 1, Seq: partition.Seq(seq + 1)}, Value: make([]byte, size)})
	}
	var got []int
	for after := partition.Seq(0); after < w.last(); {
		_, entries, _ := w.next(after, defaultLargeEntry)
		got = append(got, len(entries))
		after += partition.Seq(len(entries))
	}
	if fmt.Sprint(got) != "[2 1 1]" {
		t.Errorf("messages of %v entries, want 2, 1 and 1", got)
	}
}

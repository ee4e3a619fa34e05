package replica

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"pipelinedht/partition"
)

// A cluster without clients must become idle. Any work that it still did would repeat forever.
func TestIdleClusterStaysIdle(t *testing.T) {
	for seed := range uint64(10) {
		w := faultFreeCluster(5000 + seed)
		w.clientsStopped = true
		w.waitUntil(t, "settled", w.settled)
		w.waitUntil(t, "idle", func() bool {
			return !slices.ContainsFunc(w.nodes, func(n *simNode) bool { return !n.core.isIdle() })
		})
		for end := w.now + time.Minute; w.now < end; {
			if err := w.runUntil(w.now + 100*time.Millisecond); err != nil {
				t.Fatal(err)
			}
			for _, n := range w.nodes {
				if !n.core.isIdle() {
					t.Fatalf("seed %d: node %v has something to do again, %v after all were idle", w.seed, n.id, time.Minute-(end-w.now))
				}
			}
		}
	}
}

// staleAck is a scripted history: a primary gets an Ack that its follower sent in an earlier term, for an entry with
// the same sequence.
func staleAck() error {
	m := onePartition(1, 2)
	m.Rows[0].InSync = m.Rows[0].Target
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	n.Receive(2, 1, &Report{Term: 10}, start)
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, MinVersion: 9}, start)
	put := &partition.Op{ID: partition.OpID{Node: 7, Incarnation: 1, Counter: 1}, Attempt: 1, Term: 10, Kind: partition.OpPut, Key: []byte("k")}
	if accepted, _, err := n.Propose(1, put, Lookup{}, start, 1000); !accepted {
		return fmt.Errorf("the write was not accepted: %w", err)
	}
	n.Messages()
	n.Stored(n.Writes(0), start)
	n.Receive(2, 1, &AckBatch{[]Ack{{Term: 9, Seq: 1}}}, start)
	if r := n.Ready(); len(r.Completions) > 0 {
		return fmt.Errorf("invariant 3: responded %+v with an acknowledgement of term 9", r.Completions)
	}
	n.Receive(2, 1, &AckBatch{[]Ack{{Term: 10, Seq: 1}}}, start)
	if r := n.Ready(); len(r.Completions) != 1 || r.Completions[0].Err != nil {
		return fmt.Errorf("acknowledged in its own term: responses %+v, want one", r.Completions)
	}
	return nil
}

func TestAckOfAnotherTermIsIgnored(t *testing.T) {
	if err := staleAck(); err != nil {
		t.Error(err)
	}
}

// A peer that lies could fill the memory with messages for terms that never come.
func TestMessagesOfFutureTermsAreNotRetained(t *testing.T) {
	n := newServingPrimary(inSync(1, 2))
	var sent []weak.Pointer[AppendBatch]
	for term := partition.Term(11); term < 100; term++ {
		m := &AppendBatch{Appends: []Append{{Term: term, Entries: make([]partition.Entry, 100)}}}
		sent = append(sent, weak.Make(m))
		n.Receive(2, 1, m, start)
	}
	runtime.GC()
	if kept := slices.DeleteFunc(sent, func(m weak.Pointer[AppendBatch]) bool { return m.Value() == nil }); len(kept) > 0 {
		t.Errorf("%d messages are kept", len(kept))
	}
	runtime.KeepAlive(n)
}

package fsm

import (
	"bytes"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
)

func TestSnapshotRoundTrip(t *testing.T) {
	for name, s := range map[string]*State{"busy": busyState(t, 32), "new": newTestLog(t, 3).State, "empty": {}} {
		got, err := readState(bytes.NewReader(seal(s)))
		if err != nil || !reflect.DeepEqual(got, s) {
			t.Errorf("%s: %+v came back as %+v, %v", name, s, got, err)
		}
	}
}

func TestFailedRestoreKeepsState(t *testing.T) {
	m := newMachine(1, 1, func(err error) { t.Error(err) })
	whole := seal(busyState(t, 4))
	if err := m.Restore(readCloser(whole)); err != nil {
		t.Fatal(err)
	}
	before := m.published.Load()
	if err := m.Restore(readCloser(whole[:9])); err == nil || m.published.Load() != before {
		t.Fatalf("error %v, map replaced: %v", err, m.published.Load() != before)
	}
}

func TestSnapshotCarriesProposalOutcome(t *testing.T) {
	l := newTestLog(t, 4)
	l.join(2)
	if got := l.propose(2, &Departing{5}); got != ErrNotAlone {
		t.Fatal(got)
	}
	m := newMachine(2, 1, func(err error) { t.Error(err) })
	if _, known := m.outcome(1); known {
		t.Fatal("known beforehand")
	}
	if err := m.Restore(readCloser(seal(l.State))); err != nil {
		t.Fatal(err)
	}
	if got, known := m.outcome(1); !known || got != ErrNotAlone {
		t.Fatalf("got %v, %v", got, known)
	}
	if _, known := m.outcome(2); known {
		t.Fatal("the outcome of the next one is known")
	}
	other := newMachine(2, 2, func(err error) { t.Error(err) })
	if err := other.Restore(readCloser(seal(l.State))); err != nil {
		t.Fatal(err)
	}
	if _, known := other.outcome(1); known {
		t.Fatal("another incarnation's outcome was taken")
	}
}

// A few joins cause thousands of entries with 14 KB each.
func TestCompactionBoundsLogOfLargeEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		r := c.start(1, withBootstrap)
		if err := r.Up(c.ctx(time.Second)); err != nil {
			t.Fatal(err)
		}

		none := make([]partition.Change, 150) // invalid changes, which fill the log like any others
		proposed, kept := 0, 0
		for proposed < 3*snapshotThreshold {
			if err := r.ChangeReplicas(c.ctx(time.Second), none); err != nil {
				t.Fatal(err)
			}
			var entry raft.Log
			if err := r.store.GetLog(r.raft.LastIndex(), &entry); err != nil {
				t.Fatal(err)
			}
			proposed += len(entry.Data)
		}
		synctest.Wait()

		first, _ := r.store.FirstIndex()
		for i := first; i <= r.raft.LastIndex(); i++ {
			var entry raft.Log
			if err := r.store.GetLog(i, &entry); err != nil {
				t.Fatal(err)
			}
			kept += len(entry.Data)
		}
		if kept > 2*snapshotThreshold {
			t.Errorf("the log has %d bytes after commands of %d bytes", kept, proposed)
		}
	})
}

func TestLaggingFollowerGetsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.isolate(3, true)

		busy := c.up[1]
		const enough = snapshotThreshold/entryOverhead + 2*trailingLogs
		for i := range enough {
			if err := busy.Propose(c.ctx(30*time.Second), &AbortJoin{uint64(i + 10_000)}); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if list, err := c.leader().store.List(); err != nil || len(list) == 0 {
			t.Fatalf("no snapshot was taken: %v", err)
		}

		c.isolate(3, false)
		c.eventually(10*time.Second, "node 3 has it all", func() bool {
			return len(barred(c.up[3])) == enough
		})
		if list, err := c.up[3].store.List(); err != nil || len(list) == 0 {
			t.Fatalf("node 3 had it all from the log, not from a snapshot: %v", err)
		}

		if err := c.up[3].Propose(c.ctx(10*time.Second), &ImportDone{}); err != nil {
			t.Fatal(err)
		}
		c.requireConverged()
	})
}

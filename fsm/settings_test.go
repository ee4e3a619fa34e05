package fsm

import (
	"bytes"
	"slices"
	"testing"

	"pipelinedht/partition"
)

// settled returns the log of a cluster at CapacityLevel with nodes 1 to n, in which all replicas are in place.
func settled(t testing.TB, q int, n partition.NodeID) *log {
	l := first(t, q)
	l.Map.Level, l.Map.Peers[0].Level = partition.CapacityLevel, partition.CapacityLevel
	for id := partition.NodeID(2); id <= n; id++ {
		c := joiner(id)
		c.Level = partition.CapacityLevel
		l.must(1, c)
		l.must(id, &ImportDone{})
	}
	l.settle()
	return l
}

// settle makes every row's in-sync set its target, and the preferred primary its primary.
func (l *log) settle() {
	l.t.Helper()
	l.fill()
	for i := range l.Map.Table {
		row := l.Map.Table[i]
		l.must(row.Primary, &changeCopies{[]partition.Change{{Partition: partition.ID(i), Epoch: row.Epoch, Primary: row.Target[0], InSync: row.InSync}}})
	}
	l.fill()
}

func (l *log) checkRows(targets, minimum int) {
	l.t.Helper()
	for i, row := range l.Map.Table {
		if len(row.Target) != targets || row.MinInSync != minimum || row.IsShort() {
			l.t.Fatalf("partition %d is %+v, want %d nodes in the target and writes with %d", i, row, targets, minimum)
		}
	}
}

func TestTheReplicationFactorChangesWithoutRefusingWrites(t *testing.T) {
	l := settled(t, 30, 6)
	l.must(2, &ChangeSettings{Replicas: 5})
	l.checkRows(5, 2)
	l.settle()
	l.checkRows(5, 4)
	l.must(2, &ChangeSettings{Replicas: 1})
	l.checkRows(1, 1)
	for i, row := range l.Map.Table {
		if len(row.InSync) != 5 || !slices.Contains(row.InSync, row.Target[0]) {
			t.Errorf("partition %d is %+v, want all five in sync and one of them as the target", i, row)
		}
	}
}

func TestSettingsRememberTheirFormerValues(t *testing.T) {
	l, strict := settled(t, 1, 1), true
	if s := l.Map.Settings; s.HadStrict(true) || s.HadReplicas(5) {
		t.Errorf("a new cluster has %+v", s)
	}
	l.must(1, &ChangeSettings{Replicas: 5, Strict: &strict})
	l.must(1, &ChangeSettings{Replicas: 2})
	version := l.Map.Version
	l.must(1, &ChangeSettings{Replicas: 2, Strict: &strict})
	if got := l.by(1, &ChangeSettings{Replicas: 8, Strict: new(bool)}); got != ErrInvalid || l.Map.Version != version {
		t.Errorf("8 replicas: %v, version %d after %d", got, l.Map.Version, version)
	}
	restored, err := readState(bytes.NewReader(seal(l.State)))
	if err != nil {
		t.Fatal(err)
	}
	s := restored.Map.Settings
	for n := -1; n <= 9; n++ {
		if s.HadReplicas(n) != (n == 2 || n == 3 || n == 5) || !s.Strict || !s.HadStrict(false) {
			t.Errorf("%+v is wrong about %d replicas, or about Strict", s, n)
		}
	}
}

func TestNewCommandsAndWeightsWaitForTheirLevel(t *testing.T) {
	l := first(t, 1)
	for _, c := range []command{&ChangeSettings{Replicas: 5}, &CancelLeave{1}, &LimitReplicas{}} {
		if got := l.by(1, c); got != ErrNotUpgraded {
			t.Errorf("%T: %v, want ErrNotUpgraded", c, got)
		}
	}
	for _, c := range []struct {
		level          partition.Level
		reported, want int
	}{{3, 5, 1}, {4, 5, 5}, {4, 0, 5}, {4, partition.MaxWeight + 1, 5}, {4, 1, 1}} {
		l.Map.Level = c.level
		l.must(1, &peerUp{Address: "h1:1", Weight: c.reported})
		if got := l.Map.Peers[0].Shares(); got != c.want {
			t.Errorf("%+v: the weight is %d", c, got)
		}
	}
}

func TestALeaveCanBeCancelled(t *testing.T) {
	l := settled(t, 16, 4)
	l.must(4, &RemovePeer{4})
	l.must(4, &CancelLeave{4})
	for i, row := range l.Map.Table {
		if !slices.Equal(sorted(row.Target), row.InSync) || l.state(4) != partition.Active {
			t.Errorf("partition %d is %+v, want no replica to move", i, row)
		}
	}

	l.must(4, &RemovePeer{4})
	l.must(1, &peerState{4, 1, peerDown})
	l.must(1, &CancelLeave{4})
	if l.state(4) != partition.Down {
		t.Errorf("a silent node that stays is %v, want down", l.state(4))
	}
	l.must(1, &ForgetPeer{ID: 4})
	l.must(1, &peerState{4, 1, peerBack})
	if got := l.by(4, &CancelLeave{4}); got != ErrForgotten {
		t.Errorf("after a forget: %v, want ErrForgotten", got)
	}
	l.settle()
	if got := l.by(1, &CancelLeave{4}); got != ErrUnknownPeer {
		t.Errorf("after it has left: %v, want ErrUnknownPeer", got)
	}
}

package fsm

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"pipelinedht/partition"
)

func TestBootstrapGivesAllPartitionsToFirstNode(t *testing.T) {
	l := newTestLog(t, 4)
	want := &partition.Map{
		Cluster:   9,
		Settings:  partition.Settings{Partitions: 4, Replicas: 3, Hash: "xxhash64"},
		Version:   1,
		Timestamp: 3,
		Peers:     []partition.Peer{{ID: 1, Name: "n1", Address: "h1:1", Incarnation: 1, UpAt: 1}},
	}
	for range 4 {
		want.Rows = append(want.Rows, partition.Row{
			Epoch: 1, Term: 1, Primary: 1, InSync: []partition.NodeID{1}, Target: []partition.NodeID{1}, MinInSync: 1,
		})
	}
	if !reflect.DeepEqual(l.Map, want) {
		t.Fatalf("got %+v\nwant %+v", l.Map, want)
	}
	if got := l.apply(header{1, 1, 1}, &bootstrap{Cluster: 1, Settings: want.Settings, Name: "x", Address: "y"}); got != ErrVoid || l.Map.Cluster != 9 {
		t.Fatalf("a second bootstrap: %v, cluster %v", got, l.Map.Cluster)
	}
}

func TestStateMachineRejectsCommandsUntilValidBootstrap(t *testing.T) {
	l := &testLog{t: t, State: &State{}}
	if got := l.apply(header{1, 1, 1}, joiner(2)); got != ErrUnknownPeer || l.Map != nil {
		t.Fatalf("got %v, map %v", got, l.Map)
	}
	bad := &bootstrap{Cluster: 9, Settings: partition.Settings{Partitions: 0, Replicas: 3, Hash: "xxhash64"}, Name: "a", Address: "b"}
	if got := l.apply(header{1, 1, 0}, bad); got != ErrInvalid || l.Map != nil {
		t.Fatalf("bootstrap without partitions: %v, map %v", got, l.Map)
	}
}

func TestBootstrapReportsEveryInvalidSetting(t *testing.T) {
	cfg := newCluster(t).config(1)
	cfg.Incarnation, cfg.Bootstrap = 1, &partition.Settings{Partitions: -1, Replicas: 9}
	_, err := Open(cfg)
	if !errors.Is(err, ErrInvalid) {
		t.Fatal(err)
	}
	for _, want := range []string{"partition count is -1", "replica count is 9", "hash"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("nothing about %q in: %v", want, err)
		}
	}
}

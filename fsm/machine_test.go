package fsm

import (
	"bytes"
	"io"
	"testing"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
)

// testBootstrap creates a cluster with four partitions.
var testBootstrap = &bootstrap{
	Cluster: 9, Settings: partition.Settings{Partitions: 4, Replicas: 3, Hash: "xxhash64"}, Name: "n1", Address: "h1:1",
}

func logEntry(index uint64, h header, c command) *raft.Log {
	return &raft.Log{Index: index, Type: raft.LogCommand, Data: encodeCommand(h, c)}
}

func readCloser(b []byte) io.ReadCloser { return io.NopCloser(bytes.NewReader(b)) }

func TestPublishedMapIsImmutable(t *testing.T) {
	m := newMachine(1, 1, func(err error) { t.Error(err) })
	m.Apply(logEntry(1, header{1, 1, 0}, testBootstrap))
	m.Apply(logEntry(2, header{1, 1, 1}, joiner(2)))
	before := m.published.Load()
	want := marshal(before)
	m.Apply(logEntry(3, header{1, 1, 2}, &changeReplicas{[]partition.Change{{Epoch: 1, Primary: 1, InSync: ids{1, 2}}}}))
	m.Apply(logEntry(4, header{1, 1, 3}, &peerState{2, 1, peerDown}))
	m.Apply(logEntry(5, header{1, 1, 4}, &AddPeer{ID: 3, JoinID: 7, Name: "n2", Address: "h2:1"}))
	if m.published.Load().Version != before.Version+3 || !bytes.Equal(marshal(before), want) {
		t.Errorf("version %d became %d, and the old map %+v", before.Version, m.published.Load().Version, before.Peers)
	}
}

func TestUnreadableEntryIsFatal(t *testing.T) {
	var fatals []error
	m := newMachine(1, 1, func(err error) { fatals = append(fatals, err) })
	damaged := logEntry(2, header{1, 1, 1}, &Departing{5})
	damaged.Data = damaged.Data[:9]
	m.ApplyBatch([]*raft.Log{
		logEntry(1, header{1, 1, 0}, testBootstrap), damaged, logEntry(3, header{1, 1, 2}, &Departing{6}),
	})
	if len(fatals) != 1 || m.published.Load().Version != 1 {
		t.Fatalf("fatal errors %v, at version %d", fatals, m.published.Load().Version)
	}
	if _, err := m.Snapshot(); err == nil {
		t.Fatal("a broken node gave a snapshot")
	}
}

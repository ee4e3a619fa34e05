package legacy

import (
	"encoding/hex"
	"reflect"
	"testing"

	"pipelinedht/partition"
)

// snapshot is the file state.bin that 0.1.0 wrote after 541 starts of one node with 8 partitions.
const snapshot = "9e7eb61e01018071545eef21a1d308030878786861736836349d0400000000000000000001bfef583cfac1acd201610f6c6f63616c" +
	"686f73743a34333439339d04000000000000000000009d049d0401009d049d040001000100019d049d040001000100019d049d0400010001" +
	"00019d049d040001000100019d049d040001000100019d049d040001000100019d049d040001000100019d049d040001000100010000d93266f6"

func TestReadStateDecodesLegacySnapshot(t *testing.T) {
	b, err := hex.DecodeString(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	s, err := ReadState(b)
	if err != nil {
		t.Fatal(err)
	}

	node, cluster := partition.NodeID(0xbfef583cfac1acd2), partition.ClusterID(0x8071545eef21a1d3)
	want := partition.Map{
		Cluster: cluster, Settings: partition.Settings{Partitions: 8, Replicas: 3, Hash: "xxhash64"},
		Version: 541, Level: Level, Rows: make([]partition.Row, 8),
		Peers: []partition.Peer{{ID: node, Name: "a", Address: "localhost:43493", Incarnation: 541, Level: Level, UpAt: 541}},
	}
	for i := range want.Rows {
		only := []partition.NodeID{node}
		want.Rows[i] = partition.Row{Epoch: 541, Term: 541, Primary: node, InSync: only, Target: only, MinInSync: 1}
	}

	if !reflect.DeepEqual(*s.Map, want) {
		t.Errorf("got the map %+v, want %+v", *s.Map, want)
	}
	if last := (Last{Incarnation: 541, Number: 1}); len(s.Last) != 1 || s.Last[node] != last {
		t.Errorf("got the last commands %+v, want %+v", s.Last, last)
	}

	for i := range b {
		if _, err := ReadState(b[:i]); err == nil {
			t.Errorf("the first %d bytes alone: got no error", i)
		}
	}
}

// No input makes a decoder panic.
func FuzzFormats(f *testing.F) {
	b, _ := hex.DecodeString(snapshot)
	f.Add(b[5 : len(b)-4])
	f.Fuzz(func(_ *testing.T, b []byte) {
		newReader(b).readMap(&State{Last: make(map[partition.NodeID]Last)})
		for kind := range byte(13) {
			newReader(b).command(kind)
		}
		LogRecord(1, b)
		Missing(b)
		Base(b)
		CatalogEntry(b)
		NodeState(b)
	})
}

package legacy

import (
	"encoding/binary"
	"testing"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
)

// The hashes are those of the placements that 0.1.0 computes for the same maps.
func TestPlanMatchesLegacyRelease(t *testing.T) {
	m := &partition.Map{Settings: partition.Settings{Replicas: 3}, Rows: make([]partition.Row, 512)}
	id := func(i int) partition.NodeID { return partition.NodeID(uint64(i) * 0x9e3779b97f4a7c15) }
	for i := range 7 {
		m.Peers = append(m.Peers, partition.Peer{ID: id(i + 1)})
	}

	for _, step := range []struct {
		name   string
		change func()
		want   uint64
	}{
		{"the first plan", func() {}, 0xd1b846d77e4a0d6},
		{"two join", func() { m.Peers = append(m.Peers, partition.Peer{ID: id(20)}, partition.Peer{ID: id(21)}) }, 0xf26a1270e68edd5e},
		{"one leaves, one is replaced", func() { m.Peers[0].State, m.Peers[3].State = partition.Leaving, partition.Replaced }, 0x76efa41c89eb20f7},
		{"that one returns, and half of the rows lack a replica", func() {
			m.Peers[3].State = partition.Active
			for i := range m.Rows {
				m.Rows[i].InSync, m.Rows[i].Primary = m.Rows[i].Target[i%2:], m.Rows[i].Target[i%3]
			}
		}, 0xd65e49ade6348865},
		{"all but two leave", func() {
			for i := range m.Peers[2:] {
				m.Peers[i].State = partition.Leaving
			}
		}, 0x3305fd9ba55ce134},
	} {
		step.change()
		var sum xxhash.Digest
		for i, target := range Plan(m) {
			m.Rows[i].Target = target
			for _, node := range target {
				sum.Write(binary.LittleEndian.AppendUint64(nil, uint64(node)))
			}
		}

		if got := sum.Sum64(); got != step.want {
			t.Errorf("%s: got targets with sum %#x, want %#x", step.name, got, step.want)
		}
	}
}

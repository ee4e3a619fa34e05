package diagnosis

import (
	"fmt"
	"strings"
	"testing"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

// A restart erases an in-memory node's replicas and its Raft state. More space or another flag would need one.
func TestStatusNeverAdvisesRestartingInMemoryNode(t *testing.T) {
	for _, c := range []struct {
		onDisk, inMemory string
		edit             func(*Observation)
	}{
		{"or add a node or space;", "or add a node;", func(*Observation) {}},
		{"add a node, or free disk space;", "delete keys, or add a node;", func(o *Observation) {
			o.Reports[1].Disk = &status.Disk{ReadOnly: true, Total: 1000}
		}},
		{"or lower --repair-reserve", "add a node, free space or delete keys", func(o *Observation) {
			o.Reports[1].Disk, o.Reports[1].Replicas.RepairReserve = &status.Disk{Total: 1000}, 500
		}},
		{"restart it with more memory", "add a node with more memory", func(o *Observation) {
			o.Reports[1].Evicting = &status.Evicting{Limit: 96, RaisedBy: status.MoreMemory}
		}},
		{"start them again with --zone", "add new nodes with --zone", func(o *Observation) {
			m, both := o.View.Map, []partition.NodeID{1, 2}
			m.Peers = []partition.Peer{{ID: 1, Name: "a"}, {ID: 2, Name: "b", Zone: "x"}}
			for i := range m.Rows {
				m.Rows[i] = partition.Row{Primary: 1, InSync: both, Target: both, MinInSync: 1}
			}
		}},
	} {
		for storage, want := range map[string]string{status.OnDisk: c.onDisk, status.InMemory: c.inMemory} {
			o := stuckAfterLoss()
			for _, report := range o.Reports {
				report.Storage = storage
			}
			c.edit(&o)

			s := OfCluster(o, func(string) bool { return true })
			got := fmt.Sprint(s.Reasons, s.Notes)
			if !strings.Contains(got, want) || (storage == status.InMemory && strings.Contains(got, c.onDisk)) {
				t.Errorf("storage %s: the status says %s, want %q", storage, got, want)
			}
		}
	}
}

package simulation

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
)

// mapHistory has the partition maps of a simulation, oldest first. The liveness checks read from it which nodes a
// partition could not do without, so that they excuse a fault only on those nodes.
type mapHistory []datedMap

type datedMap struct {
	*partition.Map
	since time.Duration
}

// anyPartition stands for all partitions, in a wait that may depend on each of them.
const anyPartition = -1

// dependency reports whether a partition needs a node, for one reason.
type dependency func(m *partition.Map, row *partition.Row, node partition.NodeID) bool

// dependsOn reports whether partition p needed one of an incident's nodes at any time during the incident.
func (h mapHistory) dependsOn(p int, i *incident, needs dependency) bool {
	for at, m := range h {
		wasReplacedBefore := at+1 < len(h) && h[at+1].since < i.from
		if wasReplacedBefore || m.since > i.to {
			continue
		}

		rows := m.Rows
		if p != anyPartition {
			rows = rows[p : p+1]
		}
		for _, peer := range m.Peers {
			if i.hits(peer.Name) && slices.ContainsFunc(rows, func(row partition.Row) bool { return needs(m.Map, &row, peer.ID) }) {
				return true
			}
		}
	}
	return false
}

// isOnlyReplica holds if the cluster keeps one replica, and the node has it.
func isOnlyReplica(m *partition.Map, row *partition.Row, node partition.NodeID) bool {
	return m.Settings.Replicas == 1 && slices.Contains(row.InSync, node)
}

// isOnlyOneInSecondZone holds if the partition would be in a single zone without the node. Writes then need the node for
// as long as it is up, however slow or full it is. See failure_domains.go in package replica.
func isOnlyOneInSecondZone(m *partition.Map, row *partition.Row, node partition.NodeID) bool {
	// The primary can replace the node with another replica of the target, but not with one that is down or leaving.
	others := slices.DeleteFunc(slices.Clone(row.Target), func(id partition.NodeID) bool { return id == node || m.IsDown(id) })
	return slices.Contains(row.InSync, node) && countZones(m, row.InSync) > 1 && countZones(m, others) < 2
}

// isPeer holds for every node in the map.
func isPeer(*partition.Map, *partition.Row, partition.NodeID) bool { return true }

// Partition 0 has two replicas in zone x, and n2's in zone y. Partition 1 has n1's in zone x, and two in zone y.
func TestFullDiskExcusesOnlyPartitionsThatNeedItsZone(t *testing.T) {
	m := &partition.Map{Settings: partition.Settings{Replicas: 3}}
	for i, name := range numbered("n", 4) {
		m.Peers = append(m.Peers, partition.Peer{ID: partition.NodeID(i + 1), Name: name, Zone: []string{"x", "y"}[i%2]})
	}
	for _, replicas := range [][]partition.NodeID{{1, 2, 3}, {1, 2, 4}} {
		m.Rows = append(m.Rows, partition.Row{InSync: replicas, Target: replicas})
	}

	for full, isExcused := range map[string][]bool{"n1": {false, true}, "n2": {true, false}, "n3": {false, false}} {
		for p, want := range isExcused {
			minute := span{0, time.Minute}
			outage := &incident{span: minute, nodes: []string{full}, effect: stops, staysUp: true}
			seen := &observer{timeline: &timeline{incidents: []*incident{outage}}}
			run := worldRun{world: worldWith(1), observer: seen, maps: mapHistory{{Map: m}}}
			if err := run.checkWaits([]wait{{span: minute, via: "n4", partition: p}}); (err == nil) != want {
				t.Errorf("%s is full, and a call to partition %d waits: got %v, want it excused: %t", full, p, err, want)
			}
		}
	}
}

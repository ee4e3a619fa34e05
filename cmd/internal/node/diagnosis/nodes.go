package diagnosis

import (
	"cmp"
	"slices"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Nodes returns the status of all peers according to the map and Raft, sorted by name.
func Nodes(v health.View, raft fsm.Status) []status.NodeStatus {
	m := v.Map
	nodes := make(map[partition.NodeID]*status.NodeStatus)
	list := make([]status.NodeStatus, len(m.Peers))
	for i, p := range m.Peers {
		list[i] = status.NodeStatus{Name: p.Name, ID: p.ID, Address: p.Address, Zone: p.Zone, State: status.NodeUp, Level: p.Level, Weight: p.Shares(),
			Voter: slices.Contains(raft.Voters, p.ID), Leader: raft.Leader != nil && *raft.Leader == p.ID}
		node := &list[i]
		if p.Limited {
			node.Limit = &p.Limit
		}

		switch {
		case v.IsUnavailable(p.ID):
			node.State = status.NodeDown
			node.Only = len(RenderMap(v).OnlyReplicaOn(p.ID))
		case p.State == partition.Leaving:
			node.State = status.NodeLeaving
		case p.Importing:
			node.State = status.NodeJoining
		}
		nodes[p.ID] = node
	}

	var removed status.NodeStatus // collects the counts of nodes that are no longer peers
	for i := range m.Rows {
		row := &m.Rows[i]
		cmp.Or(nodes[row.Primary], &removed).Primaries++
		for _, id := range row.InSync {
			cmp.Or(nodes[id], &removed).ReplicaCount++
		}
		for _, id := range row.Target {
			cmp.Or(nodes[id], &removed).Target++
		}
	}

	slices.SortStableFunc(list, func(a, b status.NodeStatus) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// estimateKeys sums the key counts of the primaries, and extrapolates for primaries that have not reported. It returns
// nil if no primary has reported.
func estimateKeys(nodes []status.NodeStatus, partitions int) *int64 {
	keys := int64(0)
	counted := 0
	for _, n := range nodes {
		if n.NodeReport != nil && n.Replicas != nil {
			keys += n.Replicas.Keys
			counted += n.Primaries
		}
	}
	if counted == 0 {
		return nil
	}

	keys = int64(float64(keys) * (float64(partitions) / float64(counted)))
	return &keys
}

// RenderMap returns the map with the view's unhealthy peers shown as down. Raft has not committed those states, so the
// result must be used only for display.
func RenderMap(v health.View) *partition.Map {
	if v.Map == nil || len(v.Unhealthy) == 0 {
		return v.Map
	}

	shown := *v.Map
	shown.Peers = slices.Clone(shown.Peers)
	for i := range shown.Peers {
		switch p := &shown.Peers[i]; {
		case v.Unhealthy[p.ID] == health.OK:
		case p.State == partition.Leaving:
			p.MarkedDown = true
		case p.State == partition.Active:
			p.State = partition.Down
		}
	}
	return &shown
}

func namesOf(nodes []status.NodeStatus) (names []string) {
	for _, n := range nodes {
		names = append(names, n.Name)
	}
	return names
}

// formatNames lists the names of the first few nodes, and counts the rest.
func formatNames(nodes []status.NodeStatus) string {
	return english.List(nodes, func(n status.NodeStatus) string { return n.Name })
}

// isInMemory reports whether a restart would erase the node's replicas and its Raft state. That can lose data or the
// quorum, so the status never advises restarting such a node to change a setting.
func isInMemory(n status.NodeStatus) bool {
	return n.NodeReport != nil && n.Storage == status.InMemory
}

package node

import (
	"cmp"
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/admin"
)

// checkNotFenced rejects a leave, join or online recovery of a fenced node. A leave would delete replicas, and a rejoin
// would skip the node's writes, assuming that the cluster has them. A recovery would later stop the healthy majority.
func checkNotFenced(mbr *member.Member) error {
	if mbr.IsFenced() {
		return fmt.Errorf("%w: %s", admin.ErrConflict, reasonOf(member.ErrFenced))
	}
	return nil
}

// divergedNodes returns status.NodeReport.Diverged, sorted by name.
func divergedNodes(mbr *member.Member) (nodes []status.DivergedNode) {
	found := mbr.Raft.Divergence()
	if found.Fenced {
		return []status.DivergedNode{{Node: mbr.Name(), Fenced: true}}
	}

	for _, peer := range found.Peers {
		nodes = append(nodes, status.DivergedNode{Node: peer.Name, Fenced: peer.Fenced})
	}
	slices.SortFunc(nodes, func(a, b status.DivergedNode) int { return cmp.Compare(a.Node, b.Node) })
	return nodes
}

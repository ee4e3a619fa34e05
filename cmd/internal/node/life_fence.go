package node

import (
	"cmp"
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition/admin"
)

// checkNotFenced rejects a leave, join or online recovery of a node that is fenced because its partition map diverged.
// A leave would delete replicas. A rejoin would skip the node's writes, assuming that the cluster has them. After a
// recovery, the node would tell the healthy majority that their cluster was abandoned, which could stop them.
func checkNotFenced(mbr *member.Member) error {
	if mbr.IsFenced() {
		return fmt.Errorf("%w: %s", admin.ErrConflict, reasonOf(member.ErrFenced))
	}
	return nil
}

// divergedNodes returns the nodes that are fenced, or whose partition maps conflict with this node's, sorted by name. A
// fenced node lists only itself.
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

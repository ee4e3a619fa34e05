package node

import (
	"fmt"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
)

// checkMayHavePeers stops the start of a node that belongs to a cluster of several nodes, but would refuse all of them
// because it has tokens and no secret.
func (n *Node) checkMayHavePeers(mbr *member.Member, s datadir.State) error {
	recorded := mbr.Raft.Recorded()
	if s.Join == nil && (recorded == nil || len(recorded.Peers) <= 1) {
		return nil
	}
	if err := n.cfg.security().CheckPeers(); err != nil {
		return fmt.Errorf("%w: this node's data directory belongs to a cluster, and %w", ErrConfig, err)
	}
	return nil
}

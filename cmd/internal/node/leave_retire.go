package node

import (
	"context"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// By default, a node that has left serves on as a cluster of one. Behind a load balancer that loses writes: a failed
// readiness probe closes no connection, so clients go on writing where the cluster never reads. With
// Config.RetireOnLeave, the node retires instead:
//
//   - Before it asks for its removal, it sheds its clients. Later would be too late, because a small node is removed
//     within a second, and then cannot serve them any more.
//   - Once it has left, it refuses all requests for keys. It also hides the ID of its cluster of one from clients, since
//     one with a single address would follow it there.
//
// Retirement is stored in the batch that ends the membership, so no crash leaves a node that serves by mistake. It ends
// with the mark of a departed node.

// shedDuration is how long a retiring node is unready before its replicas begin to move. The Helm chart's readiness
// probe takes up to 4 s to notice.
const shedDuration = 5 * time.Second

var errRetired = fmt.Errorf("%w; until then %w", ErrLeft, admin.ErrRetired)

// shedClients moves clients to other nodes while it still serves them. The stored leave has made the node unready. The
// error is member.ErrCancelled or ctx's.
func (n *Node) shedClients(ctx context.Context) error {
	finish := n.server.Shed()
	defer finish()

	select {
	case <-time.After(shedDuration):
		return nil
	case <-n.cancelShedding:
		return member.ErrCancelled
	case <-ctx.Done():
		return ctx.Err()
	}
}

// isRetiredIn reports whether c is the cluster of one into which the node has retired.
func (n *Node) isRetiredIn(c partition.ClusterID) bool {
	return n.departed.appliesTo(c) && n.state.Get().Retired == c
}

// retiredErr returns errRetired if the node is retired now, and otherwise nil.
func (n *Node) retiredErr() error {
	if n.isRetiredIn(n.membership().Record.Cluster) {
		return errRetired
	}
	return nil
}

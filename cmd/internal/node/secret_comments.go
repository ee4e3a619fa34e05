package node

import (
	"context"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/transport"
)

// When the comments in the secret file stop counting as secrets (see transport/secret_comments.go).
//
// A node that starts empty ignores them. One with the data of an older release accepts them, since its peers may share
// nothing else with it. It stops once no peer can be rolled back, and each has proved a real secret to it. Every node
// decides that for itself, and stores it in State.IgnoresComments.

// proofInterval is the approximate time between two attempts to have all peers prove a secret.
const proofInterval = 5 * time.Second

// loadCommentRule applies the stored decision. It runs before the node has any connection.
func (n *Node) loadCommentRule() error {
	credentials := n.security.Credentials
	if credentials.Comments().Only {
		// The peers get a real secret one after another, so the comment must outlast the arrival of this node's.
		return n.storeCommentRule(false)
	}
	credentials.AcceptComments(!n.state.Get().IgnoresComments)
	return nil
}

func (n *Node) storeCommentRule(ignore bool) error {
	if err := n.state.Update(func(s *datadir.State) { s.IgnoresComments = ignore }); err != nil {
		return err
	}
	n.security.Credentials.AcceptComments(!ignore)
	return nil
}

// retireComments makes the node ignore comments as soon as that cuts off no peer.
func (n *Node) retireComments(ctx context.Context, mbr *member.Member) {
	_, err := mbr.Raft.WaitFor(ctx, func(m *partition.Map) bool { return m.Level >= partition.CommentLevel })
	for err == nil && !n.state.Get().IgnoresComments {
		if n.needsComments(ctx, mbr) {
			err = clock.SleepWithJitter(ctx, proofInterval)
			continue
		}

		err = n.changes.runWithoutQuorum(ctx, func(context.Context, context.Context) error {
			if mbr != n.membership() { // the node has other peers by now
				return member.ErrClosed
			}
			return n.storeCommentRule(true)
		})
	}
}

// needsComments reports whether the node or one of its peers may have no other way to authenticate.
func (n *Node) needsComments(ctx context.Context, mbr *member.Member) bool {
	comments := n.security.Credentials.Comments()
	switch {
	case comments.Line == 0:
		return false
	case comments.Only:
		return true
	}

	for _, p := range mbr.Peers.Locate(mbr.Raft.Map().Peers) {
		if p.ID != mbr.Record.Node && !mbr.JoinRPC.ProvesSecret(ctx, p) {
			return true
		}
	}
	return false
}

// checkSharedSecret refuses a cluster that only a comment holds together, if this node ignores comments. It would reach
// some of the members, and be cut off from the others. Members that are down do not count, so they can be replaced.
func (n *Node) checkSharedSecret(ctx context.Context, mbr *member.Member, c *remoteCluster) error {
	// An older release does not say whether it accepts a comment, but its file is probably like this node's.
	if !c.AcceptsComment && n.security.Credentials.Comments().Line == 0 {
		return nil
	}

	results := mbr.JoinRPC.InfoAll(ctx, c.addresses, joinrpc.Request{})
	for _, address := range c.addresses {
		if joinrpc.IsUnauthorized(results[address].Err) {
			return fmt.Errorf("%w: %s does not prove this node's secret, so the cluster may run on a comment in its secret file; %s",
				admin.ErrConflict, address, transport.CommentRemedy)
		}
	}
	return nil
}

package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
)

const (
	// admissionTimeout is how long a joiner waits for a clear answer, and then again for a map that has it.
	// Requests wait as long.
	admissionTimeout = 15 * time.Second
	// removalPollInterval is how often a joiner that its new cluster has called asks whether it was dropped.
	removalPollInterval = 2 * time.Second
)

// joinSwitch takes the node from its old membership to the next one: steps 5 to 8 of a join.
type joinSwitch struct {
	node      *Node
	intent    joinIntent
	old, next *member.Member // next is nil before it is open
}

// run takes steps 5 to 8. Requests wait until it is known which membership they are for.
func (sw *joinSwitch) run(ctx context.Context) error {
	sw.node.gate.holdRequests(ctx, "the node is joining another cluster")
	var err error
	if sw.next, err = sw.node.openMembership(sw.intent.Membership); err != nil {
		return sw.rollBack(ctx, err)
	}
	if err := sw.becomePeer(ctx); err != nil {
		if ctx.Err() != nil {
			return member.ErrClosed // the next start goes on
		}
		return sw.rollBack(ctx, err)
	}
	return sw.switchOver(ctx)
}

func (sw *joinSwitch) rollBack(ctx context.Context, cause error) error {
	if sw.next != nil {
		if err := sw.node.memberships.close(sw.next); err != nil {
			sw.node.log.Warn("stay alone", "error", err)
		}
	}
	if err := sw.node.state.update(func(s *state) { s.Join = nil }); err != nil {
		return err
	}
	sw.node.deleteRaft(sw.intent.Membership.Generation)
	sw.node.gate.open(sw.old)
	if err := admitJoiners(ctx, sw.old); err != nil {
		sw.node.log.Warn("stay alone", "error", err)
	}
	return cause
}

// admitJoiners undoes step 3, if that is necessary.
func admitJoiners(ctx context.Context, mbr *member.Member) error {
	joinID := mbr.Raft.Map().Departing
	if joinID == 0 {
		return nil
	}
	if err := mbr.Raft.Propose(ctx, &fsm.Stay{JoinID: joinID}); err != nil {
		return fmt.Errorf("let others join this node again: %w", err)
	}
	return nil
}

// switchOver takes steps 7 and 8.
func (sw *joinSwitch) switchOver(ctx context.Context) error {
	joined := sw.next.Raft.Map()
	if err := sw.old.AdmitLost(joined); err != nil {
		sw.node.fail(err)
		return err
	}
	imports := importer.Intent{
		From:       sw.old.Record.Generation,
		Partitions: sw.old.Raft.Map().Settings.Partitions,
		Stamp:      sw.intent.Stamp,
		TimeAhead:  sw.old.Host().TimeAhead(),
		Cluster:    sw.intent.Membership.Cluster,
		Announced:  true,
		Version:    joined.Version,
		Deletes:    sw.old.Record.Bootstrap != nil && sw.old.Record.Bootstrap.HalfImported == sw.intent.Membership.Cluster,
	}
	err := sw.node.state.update(func(s *state) {
		s.Membership = sw.intent.Membership
		s.Membership.HasRaft = true
		s.Join = nil
		s.Import = &imports
		// The cluster still lives. This node was only cut off when it was recovered. If the entry stayed, the
		// other nodes would be told to give the cluster up.
		s.Recovered = slices.DeleteFunc(slices.Clone(s.Recovered), func(c partition.ClusterID) bool { return c == imports.Cluster })
	})
	if err != nil {
		return err
	}
	sw.node.memberships.current.Store(sw.next)
	// The old membership closes before the import reads its copies, because a write that was stuck in it may
	// still change them.
	if err := sw.node.memberships.close(sw.old); err != nil {
		sw.node.log.Warn("join", "error", err)
	}
	if err := sw.node.loadImport(sw.node.state.get()); err != nil {
		sw.node.fail(err)
		return err
	}
	return sw.node.startServing(ctx, sw.next)
}

// becomePeer takes step 6. It returns nil once the next membership has a map that has this node. After any
// other error than ctx's, no node counts on the new id, or those that do will drop it.
func (sw *joinSwitch) becomePeer(ctx context.Context) error {
	start := time.Now()
	ctx, cancel := context.WithCancel(ctx)
	rpcCtx, stop := context.WithTimeout(ctx, admissionTimeout)
	seen := make(chan struct{}) // closed when next is a peer, or ctx has ended
	go func() {
		defer stop()
		defer close(seen)
		sw.next.Raft.WaitFor(ctx, func(*partition.Map) bool { return sw.next.IsPeer() })
	}()
	defer func() {
		cancel()
		<-seen
	}()
	cause := newAdmission(sw.intent, sw.node.cfg.Level, cmp.Or(sw.node.cfg.Zone, sw.intent.Zone), sw.node.cfg.Weight).run(rpcCtx, sw.old.JoinRPC)
	wait := time.After(0)
	if cause == nil {
		wait = time.After(admissionTimeout)
	}
	if cause == nil || rpcCtx.Err() != nil {
		cause = errTargetUnresponsive
	}
	for {
		select {
		case <-seen:
		case <-wait:
		}
		switch {
		case sw.next.IsPeer():
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case sw.next.Raft.Status().LastIndex == 0:
			return cause // a leader sends its log only to nodes that were added, so nothing was said under the new id
		case sw.next.WasRemoved(ctx):
			return errRemovedByTarget
		case time.Since(start) > sw.node.cfg.ReplaceAfter:
			return errTargetUnresponsive
		}
		wait = time.After(removalPollInterval)
	}
}

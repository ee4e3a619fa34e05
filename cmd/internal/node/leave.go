package node

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/storage"
)

// How a node leaves its cluster. It serves requests all the time, but in steps 5 to 7 they wait, usually for
// less than a second.
//
//	step                                                  stored in it          a start after a crash goes on with
//	1 chooseReplicas: keep those that it is primary for     state.Leave           step 2
//	2 RequestRemoval: the map has this node as leaving    the Raft log          step 2, which finds that it is done
//	3 WaitUntilRemoved: others copy what they lack, then  the Raft log          the same
//	  the map drops this node
//	4 WaitUntilForgotten: Raft does not need its vote     nothing               the same
//	5 close the membership                                nothing               the same
//	6 keepReplicas: the kept copies are a new cluster's     state.Membership      step 7
//	7 start the copies, open the gate                     nothing               step 7
//	8 wait until the other nodes have settled             nothing               nothing: the leave is done
//
// The cluster may refuse in step 2, because this node has the last copy of something, or because there is no
// other node. Then state.Leave is deleted, and nothing has changed. A leave that does not fit is refused before
// step 1 (fit.go). Steps 1 to 3 can be cancelled (cancel.go).

// Leave leaves the present cluster. It returns when the others have settled and this node stands alone. Then
// the node is ready only if it will be used alone, or has waited for a cluster in vain. See departed.
func (n *Node) Leave(client context.Context, alone bool) error {
	cancelled := n.cancelledLeaves.Load()
	return n.changes.run(client, func(ctx, client context.Context) error {
		alone = alone || n.discovery.refusalReason(n.membership()) != ""
		switch err := n.leave(ctx, client, alone, cancelled); {
		case errors.Is(err, member.ErrCancelled):
			return fmt.Errorf("%w: %s stays in its cluster", err, n.cfg.Name)
		case err != nil:
			return err
		}
		if isProvisional(n.state.get().Membership) { // no cluster may fetch it after a restart either
			if err := n.state.update(func(s *state) { s.Membership.Ordered = true }); err != nil {
				return err
			}
		}
		n.discovery.stop()
		if alone { // it may have left before
			return n.departed.clear()
		}
		return nil
	})
}

// leave takes all steps. If the client hangs up before the cluster has agreed, nothing changes. alone says
// that the node will be used alone. cancelled is Node.cancelledLeaves when the request arrived: a cancel is also
// for the requests that wait their turn, as after a client's retry.
func (n *Node) leave(ctx, client context.Context, alone bool, cancelled uint64) error {
	mbr := n.membership()
	switch {
	case mbr.IsStandalone():
		return nil
	case mbr.IsRecovered():
		return fmt.Errorf("%w: %s", admin.ErrConflict, reasonOf(member.ErrRecovered))
	case n.cancelledLeaves.Load() != cancelled:
		return member.ErrCancelled
	}
	if err := n.checkLeaveFits(ctx, mbr); err != nil {
		return err
	}
	keep, err := chooseReplicas(n.store, mbr)
	if err != nil {
		return err
	}
	intent := leaveIntent{Keep: keep, Alone: alone}
	if err := n.state.update(func(s *state) { s.Leave = &intent }); err != nil {
		return err
	}
	mbr.KeepOnly(keep)
	return n.finishLeave(ctx, client, mbr)
}

// chooseReplicas takes step 1. A node that was removed by others keeps all that it has.
func chooseReplicas(store *storage.Store, mbr *member.Member) ([]partition.ID, error) {
	var keep []partition.ID
	m := mbr.Raft.Map()
	if mbr.IsOver() || m != nil && !member.IsStaying(m, mbr.Record.Node) {
		replicas, err := store.Replicas(mbr.Record.Generation)
		if err != nil {
			return nil, fmt.Errorf("list the replicas: %w", err)
		}
		for _, c := range replicas {
			keep = append(keep, c.Partition)
		}
		return keep, nil
	}
	if m == nil {
		return nil, fmt.Errorf("%w: the node has no partition map yet", partition.ErrUnavailable)
	}
	for i := range m.Table {
		if m.Table[i].Primary == mbr.Record.Node {
			keep = append(keep, partition.ID(i))
		}
	}
	return keep, nil
}

// finishLeave takes the steps from 2 on.
func (n *Node) finishLeave(ctx, client context.Context, mbr *member.Member) error {
	if err := mbr.RequestRemoval(ctx, client); err != nil {
		if ctx.Err() != nil {
			return member.ErrClosed // the next start goes on
		}
		return n.abortLeave(mbr, err)
	}
	switch err := n.waitUntilRemoved(ctx, mbr); {
	case errors.Is(err, member.ErrCancelled):
		n.cancelledLeaves.Add(1)
		n.log.Info("the leave was cancelled; this node stays in its cluster")
		return n.abortLeave(mbr, err)
	case errors.Is(err, member.ErrRecovered):
		return err
	case err != nil:
		return member.ErrClosed
	}
	peers, version := mbr.Peers.Active(), partition.Version(0)
	if m := mbr.Raft.Map(); m != nil {
		version = m.Version
	}
	mbr.WaitUntilForgotten(ctx)
	n.gate.holdRequests(ctx, "the node is leaving its cluster")
	if err := n.becomeStandalone(ctx, mbr, func() (state, error) { return n.keepReplicas(mbr) }); err != nil {
		return err
	}
	n.membership().WaitForOthers(ctx, mbr.Record.Cluster, peers, version)
	return nil
}

// waitUntilRemoved takes step 3.
func (n *Node) waitUntilRemoved(ctx context.Context, mbr *member.Member) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watching.Go(func() { n.watchLeave(ctx, mbr) })
	return mbr.WaitUntilRemoved(ctx)
}

// abortLeave ends a leave that the cluster has refused, or that was cancelled. It returns why.
func (n *Node) abortLeave(mbr *member.Member, cause error) error {
	if err := n.state.update(func(s *state) { s.Leave = nil }); err != nil {
		return err
	}
	mbr.Stay()
	return cause
}

// becomeStandalone takes steps 5 to 7; keep is step 6.
func (n *Node) becomeStandalone(ctx context.Context, old *member.Member, keep func() (state, error)) error {
	if err := n.memberships.close(old); err != nil {
		n.log.Warn("leave", "error", err)
	}
	s, err := keep()
	if err != nil {
		n.fail(err)
		return err
	}
	next, err := n.openMembership(s.Membership)
	if err == nil {
		n.memberships.current.Store(next)
		err = n.loadImport(s)
	}
	if err != nil {
		n.fail(err)
		return err
	}
	if err := n.startServing(ctx, next); err != nil {
		return err
	}
	n.deleteRaft(old.Record.Generation)
	n.log.Info("left the cluster; this node is standalone", "former_cluster", old.Record.Cluster)
	if s.Import != nil {
		// The node was removed in the middle of its import, which ends here.
		_, err = n.finishJoin(ctx)
	}
	return err
}

// keepReplicas takes step 6, in one batch. Each copy is marked with the cluster that it came from and the
// highest version that was seen there. When the node joins that cluster again, only records above this
// version are new there.
//
// In the middle of an import, the node keeps none of the cluster's copies. They may have records of the
// import that the cluster has never committed, and these would then not count as new. All that the node has
// brought is still in the generation from which it is imported.
func (n *Node) keepReplicas(mbr *member.Member) (state, error) {
	old := mbr.Record
	var stamp partition.Stamp
	var version partition.Version
	m := mbr.Raft.Map()
	if m != nil {
		stamp, version = m.Stamp, m.Version
	}
	replicas, err := n.store.Replicas(old.Generation)
	if err != nil {
		return state{}, fmt.Errorf("list the replicas to keep: %w", err)
	}
	settings, err := latestSettings(n.store, old, m)
	if err != nil {
		return state{}, err
	}
	s := n.state.get()
	alone := s.Leave.Alone
	stamp = highestStamp(stamp, replicas)
	kept := keptOrigins(old.Cluster, m, stamp, replicas, func(c *storage.Replica) bool { return s.Import == nil && mbr.KeepsReplica(c.Partition) })
	s = s.standalone(n.clock, settings, stamp, version)
	if err := n.store.MoveReplicas(old.Generation, s.LastGeneration, kept, standaloneMeta(s, !alone)); err != nil {
		return state{}, fmt.Errorf("keep this node's replicas: %w", err)
	}
	n.state.set(s)
	if !alone {
		n.departed.set(s)
	}
	return s, nil
}

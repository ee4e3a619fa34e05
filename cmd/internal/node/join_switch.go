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
	// answerTime is how long a joiner waits for a clear answer, and then again for a map that has it.
	// Requests wait as long.
	answerTime = 15 * time.Second
	// removalInterval is how often a joiner that its new cluster has called asks whether it was dropped.
	removalInterval = 2 * time.Second
)

// move takes the node from its old membership to the next one: steps 5 to 8 of a join.
type move struct {
	node *Node
	joinIntent
	old, next *member.Member // next is nil before it is open
}

// carryOut takes steps 5 to 8. Requests wait until it is known which membership they are for.
func (m *move) carryOut(ctx context.Context) error {
	m.node.holdRequests(ctx, "the node is joining another cluster")
	var err error
	if m.next, err = m.node.openMembership(m.Membership); err != nil {
		return m.stayAlone(ctx, err)
	}
	if err := m.becomePeer(ctx); err != nil {
		if ctx.Err() != nil {
			return member.ErrClosed // the next start goes on
		}
		return m.stayAlone(ctx, err)
	}
	return m.switchOver(ctx)
}

func (m *move) stayAlone(ctx context.Context, why error) error {
	if m.next != nil {
		if err := m.node.closeMembership(m.next); err != nil {
			m.node.log.Warn("stay alone", "error", err)
		}
	}
	if err := m.node.saveState(func(s *state) { s.Join = nil }); err != nil {
		return err
	}
	m.node.deleteRaft(m.Membership.Generation)
	m.node.gate.open(m.old)
	if err := admitJoiners(ctx, m.old); err != nil {
		m.node.log.Warn("stay alone", "error", err)
	}
	return why
}

// admitJoiners undoes step 3, if that is necessary.
func admitJoiners(ctx context.Context, ms *member.Member) error {
	joinID := ms.Raft.Map().Departing
	if joinID == 0 {
		return nil
	}
	if err := ms.Raft.Propose(ctx, &fsm.Stay{JoinID: joinID}); err != nil {
		return fmt.Errorf("let others join this node again: %w", err)
	}
	return nil
}

// switchOver takes steps 7 and 8.
func (m *move) switchOver(ctx context.Context) error {
	joined := m.next.Raft.Map()
	if err := m.old.AdmitLost(joined); err != nil {
		m.node.fail(err)
		return err
	}
	imports := importer.Intent{
		From:       m.old.Record.Generation,
		Partitions: m.old.Raft.Map().Settings.Partitions,
		Stamp:      m.Stamp,
		TimeAhead:  m.old.Host().TimeAhead(),
		Cluster:    m.Membership.Cluster,
		Announced:  true,
		Version:    joined.Version,
		Deletes:    m.old.Record.Bootstrap != nil && m.old.Record.Bootstrap.HalfImported == m.Membership.Cluster,
	}
	err := m.node.saveState(func(s *state) {
		s.Membership = m.Membership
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
	m.node.memberships.current.Store(m.next)
	// The old membership closes before the import reads its copies, because a write that was stuck in it may
	// still change them.
	if err := m.node.closeMembership(m.old); err != nil {
		m.node.log.Warn("join", "error", err)
	}
	if err := m.node.loadImport(m.node.savedState()); err != nil {
		m.node.fail(err)
		return err
	}
	return m.node.startServing(ctx, m.next)
}

// becomePeer takes step 6. It returns nil once the next membership has a map that has this node. After any
// other error than ctx's, no node counts on the new id, or those that do will drop it.
func (m *move) becomePeer(ctx context.Context) error {
	begun := time.Now()
	ctx, cancel := context.WithCancel(ctx)
	asking, stop := context.WithTimeout(ctx, answerTime)
	seen := make(chan struct{}) // closed when next is a peer, or ctx has ended
	go func() {
		defer stop()
		defer close(seen)
		m.next.Raft.WaitFor(ctx, func(*partition.Map) bool { return m.next.IsPeer() })
	}()
	defer func() {
		cancel()
		<-seen
	}()
	why := newAdmission(m.joinIntent, m.node.cfg.Level, cmp.Or(m.node.cfg.Zone, m.Zone), m.node.cfg.Weight).ask(asking, m.old.JoinRPC)
	wait := time.After(0)
	if why == nil {
		wait = time.After(answerTime)
	}
	if why == nil || asking.Err() != nil {
		why = errTargetSilent
	}
	for {
		select {
		case <-seen:
		case <-wait:
		}
		switch {
		case m.next.IsPeer():
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case m.next.Raft.Status().LastIndex == 0:
			return why // a leader sends its log only to nodes that were added, so nothing was said under the new id
		case m.next.WasRemoved(ctx):
			return errTargetDrops
		case time.Since(begun) > m.node.cfg.ReplaceAfter:
			return errTargetSilent
		}
		wait = time.After(removalInterval)
	}
}

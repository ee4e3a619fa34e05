package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
)

const (
	// removalTimeout is how long a leaving node waits for a clear answer of its cluster.
	removalTimeout = 15 * time.Second
	// removalPollInterval is how often a leaving node asks other peers whether it was removed. Raft may not say so.
	removalPollInterval = 200 * time.Millisecond
	// pollInterval is about how long a node waits before it looks or asks again.
	pollInterval = 200 * time.Millisecond
	// forgottenTimeout is how long a node that has left waits for the others to forget it.
	forgottenTimeout = 30 * time.Second
)

// RequestRemoval asks the cluster to let the node leave. Any other error than ctx's means that the cluster
// has not agreed, and will not. It is partition.ErrUnavailable or admin.ErrConflict.
func (mb *Member) RequestRemoval(ctx, clientCtx context.Context) error {
	attemptCtx, cancel := WhileAll(ctx, clientCtx)
	err := mb.proposeRemoval(attemptCtx)
	cancel()
	for errors.Is(err, partition.ErrUnknown) && ctx.Err() == nil {
		// The cluster may have agreed. The node must find that out, even if no client waits any more.
		attemptCtx, cancel := context.WithTimeout(ctx, removalTimeout)
		err = mb.proposeRemoval(attemptCtx)
		cancel()
		if errors.Is(err, partition.ErrUnavailable) {
			err = partition.ErrUnknown
		}
	}
	return err
}

// proposeRemoval proposes the removal once. Nil means that it is agreed, or has happened.
// partition.ErrUnknown means that it may still happen.
func (mb *Member) proposeRemoval(ctx context.Context) error {
	memberCtx, cancel := mb.WhileMember(ctx)
	defer cancel()
	var refusal fsm.Refusal
	err := mb.Raft.Propose(memberCtx, &fsm.RemovePeer{ID: mb.Record.Node})
	switch {
	case mb.IsRecovered():
		return fmt.Errorf("%w: %s", admin.ErrConflict, recoveredText)
	case mb.IsOver(), errors.Is(err, fsm.ErrUnknownPeer):
		return nil
	case errors.As(err, &refusal):
		return fmt.Errorf("%w: this node cannot leave now: %w", admin.ErrConflict, err)
	}
	return err
}

// WaitUntilRemoved waits until the others have copied what they lack. The node serves on meanwhile. It ends
// when the node is no longer a peer by its own map or another peer's. The error is ctx's, ErrRecovered or
// ErrCancelled. The caller's RequestRemoval has succeeded.
func (mb *Member) WaitUntilRemoved(ctx context.Context) error {
	memberCtx, cancel := WhileAll(ctx, mb.ended)
	defer cancel()
	for {
		waitCtx, cancel := context.WithTimeout(memberCtx, removalPollInterval)
		m, err := mb.Raft.WaitFor(waitCtx, func(m *partition.Map) bool {
			// The map of a membership that is over may be from before the removal.
			return !m.HasPeer(mb.Record.Node) || IsStaying(m, mb.Record.Node) && !mb.IsOver()
		})
		cancel()
		switch {
		case err == nil && m.HasPeer(mb.Record.Node):
			return ErrCancelled
		case err != nil && ctx.Err() != nil:
			return ctx.Err()
		case err != nil && mb.IsRecovered():
			return ErrRecovered
		case err == nil, mb.IsOver(), mb.WasRemoved(ctx):
			mb.hasLeft.Store(true)
			return nil
		}
	}
}

// How a cancel ends for the leave, and for a cancel that the leave has overtaken.
var (
	ErrCancelled = fmt.Errorf("%w: the leave was cancelled", admin.ErrConflict)
	ErrTooLate   = fmt.Errorf("%w: too late to cancel", admin.ErrConflict)
)

// CancelRemoval asks the cluster to keep the node, if the map has it as leaving. cancelled reports whether the
// cluster has agreed to that just now.
func (mb *Member) CancelRemoval(ctx context.Context) (cancelled bool, err error) {
	m, self := mb.Raft.Map(), mb.Record.Node
	switch {
	case mb.IsRecovered():
		return false, fmt.Errorf("%w: %s", admin.ErrConflict, recoveredText)
	case mb.isDropped():
		return false, ErrTooLate
	case m == nil || !m.IsUpIn(self, mb.Record.Incarnation): // the node is starting
		return false, nil
	}
	if err := CheckLevel(m, partition.CapacityLevel); err != nil || IsStaying(m, self) {
		return false, err
	}
	memberCtx, cancel := mb.WhileMember(ctx)
	defer cancel()
	err = mb.Raft.Propose(memberCtx, &fsm.CancelLeave{ID: self})
	_, refused := errors.AsType[fsm.Refusal](err)
	switch {
	case err == nil:
		return true, nil
	case mb.isDropped():
		return false, ErrTooLate
	case refused:
		return false, fmt.Errorf("%w: the leave cannot be cancelled: %w", admin.ErrConflict, err)
	}
	return false, err
}

// isDropped reports whether the node is known to be no peer any more. It asks nobody.
func (mb *Member) isDropped() bool {
	return mb.hasLeft.Load() || errors.Is(context.Cause(mb.ended), ErrRemoved) || mb.Raft.Dropped(mb.ctx, nil)
}

// WaitUntilForgotten waits, for forgottenTimeout at most, until no peer has this node in its map or in Raft's
// configuration. As long as Raft counts on its vote, the others may be short of a majority without it.
func (mb *Member) WaitUntilForgotten(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, forgottenTimeout)
	defer cancel()
	for !mb.isForgotten(ctx) && clock.SleepWithJitter(ctx, removalPollInterval/2) == nil {
	}
}

func (mb *Member) isForgotten(ctx context.Context) bool {
	responses := 0
	for _, p := range mb.Peers.Active() {
		known, err := mb.Raft.Ask(ctx, p.ID, mb.Record.Node)
		if err != nil {
			continue
		}
		if known.Peer || known.Server {
			return false
		}
		responses++
	}
	return responses > 0
}

// KeepsReplica tells the host whether a copy stays in the store when the map has no place for it here any more.
// A leaving node keeps what KeepOnly says. A node that is removed without asking for it keeps
// everything, because it may be the only one with the data, and its operator is told that the data is kept.
// For the same reason a leaving node keeps a stale replica while all in-sync replicas are down.
func (mb *Member) KeepsReplica(p partition.ID) bool {
	m := mb.Raft.Map()
	if keep := mb.keep.Load(); keep != nil {
		return (*keep)[p] || m != nil && countLive(health.View{Map: m}, &m.Table[p]) == 0
	}
	return !IsStaying(m, mb.Record.Node)
}

// KeepOnly says what a node keeps that leaves: the copies of these partitions.
func (mb *Member) KeepOnly(list []partition.ID) {
	keep := make(map[partition.ID]bool, len(list))
	for _, p := range list {
		keep[p] = true
	}
	mb.keep.Store(&keep)
}

// Stay is for a node that does not leave after all.
func (mb *Member) Stay() { mb.keep.Store(nil) }

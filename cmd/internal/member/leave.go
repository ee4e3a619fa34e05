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
	// answerTime is how long a leaving node waits for a clear answer of its cluster.
	answerTime = 15 * time.Second
	// removalPoll is how often a leaving node asks other peers whether it was removed. Raft may not say so.
	removalPoll = 200 * time.Millisecond
	// lookPause is about how long a node waits before it looks or asks again.
	lookPause = 200 * time.Millisecond
	// forgetTimeout is how long a node that has left waits for the others to forget it.
	forgetTimeout = 30 * time.Second
)

// RequestRemoval asks the cluster to let the node leave. Any other error than ctx's means that the cluster
// has not agreed, and will not. It is partition.ErrUnavailable or admin.ErrConflict.
func (ms *Member) RequestRemoval(ctx, client context.Context) error {
	patience, cancel := WhileAll(ctx, client)
	err := ms.proposeRemoval(patience)
	cancel()
	for errors.Is(err, partition.ErrUnknown) && ctx.Err() == nil {
		// The cluster may have agreed. The node must find that out, even if no client waits any more.
		patience, cancel := context.WithTimeout(ctx, answerTime)
		err = ms.proposeRemoval(patience)
		cancel()
		if errors.Is(err, partition.ErrUnavailable) {
			err = partition.ErrUnknown
		}
	}
	return err
}

// proposeRemoval proposes the removal once. Nil means that it is agreed, or has happened.
// partition.ErrUnknown means that it may still happen.
func (ms *Member) proposeRemoval(ctx context.Context) error {
	member, cancel := ms.WhileMember(ctx)
	defer cancel()
	var refusal fsm.Refusal
	err := ms.Raft.Propose(member, &fsm.RemovePeer{ID: ms.Record.Node})
	switch {
	case ms.IsRecovered():
		return fmt.Errorf("%w: %s", admin.ErrConflict, recoveredText)
	case ms.IsOver(), errors.Is(err, fsm.ErrUnknownPeer):
		return nil
	case errors.As(err, &refusal):
		return fmt.Errorf("%w: this node cannot leave now: %w", admin.ErrConflict, err)
	}
	return err
}

// WaitUntilRemoved waits until the others have copied what they lack. The node serves on meanwhile. It ends
// when the node is no longer a peer by its own map or another peer's. The error is ctx's, ErrRecovered or
// ErrCancelled. The caller's RequestRemoval has succeeded.
func (ms *Member) WaitUntilRemoved(ctx context.Context) error {
	member, cancel := WhileAll(ctx, ms.over)
	defer cancel()
	for {
		waiting, cancel := context.WithTimeout(member, removalPoll)
		m, err := ms.Raft.WaitFor(waiting, func(m *partition.Map) bool {
			// The map of a membership that is over may be from before the removal.
			return !m.HasPeer(ms.Record.Node) || IsStaying(m, ms.Record.Node) && !ms.IsOver()
		})
		cancel()
		switch {
		case err == nil && m.HasPeer(ms.Record.Node):
			return ErrCancelled
		case err != nil && ctx.Err() != nil:
			return ctx.Err()
		case err != nil && ms.IsRecovered():
			return ErrRecovered
		case err == nil, ms.IsOver(), ms.WasRemoved(ctx):
			ms.hasLeft.Store(true)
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
func (ms *Member) CancelRemoval(ctx context.Context) (cancelled bool, err error) {
	m, self := ms.Raft.Map(), ms.Record.Node
	switch {
	case ms.IsRecovered():
		return false, fmt.Errorf("%w: %s", admin.ErrConflict, recoveredText)
	case ms.isDropped():
		return false, ErrTooLate
	case m == nil || !m.IsUpIn(self, ms.Record.Incarnation): // the node is starting
		return false, nil
	}
	if err := CheckLevel(m, partition.CapacityLevel); err != nil || IsStaying(m, self) {
		return false, err
	}
	member, cancel := ms.WhileMember(ctx)
	defer cancel()
	err = ms.Raft.Propose(member, &fsm.CancelLeave{ID: self})
	_, refused := errors.AsType[fsm.Refusal](err)
	switch {
	case err == nil:
		return true, nil
	case ms.isDropped():
		return false, ErrTooLate
	case refused:
		return false, fmt.Errorf("%w: the leave cannot be cancelled: %w", admin.ErrConflict, err)
	}
	return false, err
}

// isDropped reports whether the node is known to be no peer any more. It asks nobody.
func (ms *Member) isDropped() bool {
	return ms.hasLeft.Load() || errors.Is(context.Cause(ms.over), ErrRemoved) || ms.Raft.Dropped(ms.ctx, nil)
}

// WaitUntilForgotten waits, for forgetTimeout at most, until no peer has this node in its map or in Raft's
// configuration. As long as Raft counts on its vote, the others may be short of a majority without it.
func (ms *Member) WaitUntilForgotten(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	for !ms.isForgotten(ctx) && clock.SleepWithJitter(ctx, removalPoll/2) == nil {
	}
}

func (ms *Member) isForgotten(ctx context.Context) bool {
	answers := 0
	for _, p := range ms.Peers.Active() {
		known, err := ms.Raft.Ask(ctx, p.ID, ms.Record.Node)
		if err != nil {
			continue
		}
		if known.Peer || known.Server {
			return false
		}
		answers++
	}
	return answers > 0
}

// KeepsReplica tells the host whether a copy stays in the store when the map has no place for it here any more.
// A leaving node keeps what KeepOnly says. A node that is removed without asking for it keeps
// everything, because it may be the only one with the data, and its operator is told that the data is kept.
// For the same reason a leaving node keeps a stale replica while all in-sync replicas are down.
func (ms *Member) KeepsReplica(p partition.ID) bool {
	m := ms.Raft.Map()
	if keep := ms.keep.Load(); keep != nil {
		return (*keep)[p] || m != nil && countLive(health.View{Map: m}, &m.Table[p]) == 0
	}
	return !IsStaying(m, ms.Record.Node)
}

// KeepOnly says what a node keeps that leaves: the copies of these partitions.
func (ms *Member) KeepOnly(list []partition.ID) {
	keep := make(map[partition.ID]bool, len(list))
	for _, p := range list {
		keep[p] = true
	}
	ms.keep.Store(&keep)
}

// Stay is for a node that does not leave after all.
func (ms *Member) Stay() { ms.keep.Store(nil) }

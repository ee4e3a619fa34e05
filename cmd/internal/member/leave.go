package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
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

// raftStopTimeout bounds how long a node that stops waits for a leader of Raft, or for a successor as leader.
// An election takes less.
const raftStopTimeout = 3 * time.Second

// HandOver lets the other nodes go on without a pause when this one stops. First other copies become primary,
// then this node leaves the in-sync sets, and then another node leads Raft. If there are only two voters,
// this one gives up its vote.
func (ms *Member) HandOver(ctx context.Context) {
	if h := ms.Host(); h != nil {
		begun := time.Now()
		led, cancel := ms.whileLed(ctx)
		defer cancel()
		if err := h.Withdraw(led); err != nil {
			ms.Log.Warn("stopping before all partitions were handed over", "error", err)
		} else {
			ms.Log.Info("partitions handed over", "took", time.Since(begun).Round(time.Millisecond))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, raftStopTimeout)
	defer cancel()
	if err := ms.Raft.Withdraw(ctx); err != nil {
		ms.Log.Info("stopping without a new Raft leader", "error", err)
	}
}

// whileLed returns a context that ends with ctx, and also when the cluster has had no leader for
// raftStopTimeout. No role changes hands then. Example: most voters have stopped before this node.
func (ms *Member) whileLed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	ms.wg.Go(func() {
		defer cancel()
		for ms.Quorum.awaitLeaderLoss(ctx) == nil && ms.Quorum.awaitLeader(ctx, raftStopTimeout) == nil {
		}
	})
	return ctx, cancel
}

const (
	removedText = "this node was removed from its cluster while it was away, by dht forget or by another node with its name; " +
		"its data is kept: dht leave --addr THIS_NODE makes it standalone; or start it with an empty data directory"
	recoveredText = "this node's cluster was recovered without it, under a new ID, while it was away; its data is kept: " +
		"dht raft recover --addr THIS_NODE makes it standalone; then join it to a survivor, or start it with an empty directory"
)

// Why a node has no place in its cluster any more.
var (
	ErrRemoved   = fmt.Errorf("%w: %s", partition.ErrUnavailable, removedText)
	ErrRecovered = fmt.Errorf("%w: %s", partition.ErrUnavailable, recoveredText)
	// ErrClosed says that the membership was closed, because the node stops or changes its cluster.
	ErrClosed = fmt.Errorf("%w: the node is stopping", partition.ErrUnavailable)
)

// watch waits for the end of the membership, and tells the node.
func (ms *Member) watch() {
	err := ms.waitForRemoval()
	if ms.ctx.Err() != nil || ms.IsOver() || errors.Is(err, fsm.ErrClosed) { // then the node knows
		return
	}
	ms.cfg.Over(ms, err)
	ms.end(err)
	if !errors.Is(err, ErrRecovered) {
		return
	}
	// If several nodes of the old cluster return, they could elect a leader and serve, too.
	if h := ms.Host(); h != nil {
		if err := h.Close(); err != nil {
			ms.Log.Warn("stop the replicas", "error", err)
		}
	}
	if err := ms.Raft.Close(); err != nil {
		ms.Log.Warn("stop Raft", "error", err)
	}
}

// leaderlessTime is how often a node that hears no leader asks other peers whether it is still one of them.
const leaderlessTime = 2 * time.Second

// waitForRemoval returns ErrRemoved when the node is no longer a peer. It learns that from its own map or,
// while it hears no leader, from another peer. It returns ErrRecovered when a node of a recovered cluster has
// said so. Any other error means that ms has closed.
//
// Quorum.watch runs beside it, because WasRemoved asks one peer after the other. With several dead peers
// that takes seconds, and clients would learn as much later that the quorum is lost.
func (ms *Member) waitForRemoval() error {
	ctx, cancel := context.WithCancelCause(ms.ctx)
	defer cancel(nil)
	ms.wg.Go(func() { ms.Quorum.watch(ctx, func() { cancel(ErrRecovered) }) })
	member, stop := WhileAll(ctx, ms.over) // it is over if this node is being recovered
	defer stop()
	ms.wg.Go(func() { callMissing(member, ms) })
	var last partition.Version // of the newest map that was checked
	inDoubt := func() bool {
		m := ms.Raft.Map()
		if !ms.Quorum.hasLeader() || !m.HasPeer(ms.Record.Node) {
			return true
		}
		last = m.Version
		return false
	}
	for {
		if inDoubt() && ms.WasRemoved(ctx) {
			return ErrRemoved
		}
		if err := ms.Raft.WaitUntil(member, inDoubt); err != nil {
			return cmp.Or(context.Cause(member), err)
		}
		waiting, cancel := context.WithTimeout(member, leaderlessTime)
		m, err := ms.Raft.WaitFor(waiting, func(m *partition.Map) bool { return m.Version > last })
		cancel()
		switch {
		case member.Err() != nil:
			return context.Cause(member)
		case errors.Is(err, fsm.ErrClosed):
			return err
		case err == nil:
			last = m.Version
		}
	}
}

// WasRemoved reports whether this node was a peer and is no longer one, according to its own map or to
// another peer. It asks the peers in its address book, because Raft may never send it a map again, and all
// peers of the last map may have left since.
func (ms *Member) WasRemoved(ctx context.Context) bool {
	return ms.Raft.Dropped(ctx, ms.Peers.known())
}

// IsOver reports whether the node is known to have no place in the cluster any more.
func (ms *Member) IsOver() bool { return ms.over.Err() != nil }

// IsRecovered reports whether the cluster is known to have been recovered without this node.
func (ms *Member) IsRecovered() bool { return errors.Is(context.Cause(ms.over), ErrRecovered) }

// GiveUp ends the membership of a node that is being recovered, and all that waits for its cluster.
func (ms *Member) GiveUp() { ms.end(ErrRecovered) }

// WhileMember returns a context that ends with ctx, and also when the membership is over or closes. Its cause
// is then ErrRemoved, ErrRecovered or ErrClosed. With ctx alone, a caller could wait for a cluster for ever.
func (ms *Member) WhileMember(ctx context.Context) (context.Context, context.CancelFunc) {
	return WhileAll(ctx, ms.over, ms.ctx)
}

// WhileAll returns a context that ends with ctx, and also when one of the others does, and has its cause.
func WhileAll(ctx context.Context, others ...context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	var stops []func() bool
	for _, other := range others {
		stops = append(stops, context.AfterFunc(other, func() { cancel(context.Cause(other)) }))
	}
	return ctx, func() {
		for _, stop := range stops {
			stop()
		}
		cancel(nil)
	}
}

package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
)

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

// watchEviction waits for the end of the membership, and tells the node.
func (mb *Member) watchEviction() {
	err := mb.waitForEviction()
	if mb.ctx.Err() != nil || mb.IsOver() || errors.Is(err, fsm.ErrClosed) { // then the node knows
		return
	}
	mb.cfg.Over(mb, err)
	mb.end(err)
	if !errors.Is(err, ErrRecovered) {
		return
	}
	// If several nodes of the old cluster return, they could elect a leader and serve, too.
	if h := mb.Host(); h != nil {
		if err := h.Close(); err != nil {
			mb.Log.Warn("stop the replicas", "error", err)
		}
	}
	if err := mb.Raft.Close(); err != nil {
		mb.Log.Warn("stop Raft", "error", err)
	}
}

// evictionCheckInterval is how often a node that hears no leader asks other peers whether it is still one of them.
const evictionCheckInterval = 2 * time.Second

// waitForEviction returns ErrRemoved when the node is no longer a peer. It learns that from its own map or,
// while it hears no leader, from another peer. It returns ErrRecovered when a node of a recovered cluster has
// said so. Any other error means that ms has closed.
//
// Quorum.watch runs beside it, because WasRemoved asks one peer after the other. With several dead peers
// that takes seconds, and clients would learn as much later that the quorum is lost.
func (mb *Member) waitForEviction() error {
	ctx, cancel := context.WithCancelCause(mb.ctx)
	defer cancel(nil)
	mb.wg.Go(func() { mb.Quorum.watch(ctx, func() { cancel(ErrRecovered) }) })
	memberCtx, stop := WhileAll(ctx, mb.ended) // it is over if this node is being recovered
	defer stop()
	mb.wg.Go(func() { pingMissing(memberCtx, mb) })
	var last partition.Version // of the newest map that was checked
	inDoubt := func() bool {
		m := mb.Raft.Map()
		if !mb.Quorum.hasLeader() || !m.HasPeer(mb.Record.Node) {
			return true
		}
		last = m.Version
		return false
	}
	for {
		if inDoubt() && mb.WasRemoved(ctx) {
			return ErrRemoved
		}
		if err := mb.Raft.WaitUntil(memberCtx, inDoubt); err != nil {
			return cmp.Or(context.Cause(memberCtx), err)
		}
		waitCtx, cancel := context.WithTimeout(memberCtx, evictionCheckInterval)
		m, err := mb.Raft.WaitFor(waitCtx, func(m *partition.Map) bool { return m.Version > last })
		cancel()
		switch {
		case memberCtx.Err() != nil:
			return context.Cause(memberCtx)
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
func (mb *Member) WasRemoved(ctx context.Context) bool {
	return mb.Raft.Dropped(ctx, mb.Peers.listEntries())
}

// IsOver reports whether the node is known to have no place in the cluster any more.
func (mb *Member) IsOver() bool { return mb.ended.Err() != nil }

// IsRecovered reports whether the cluster is known to have been recovered without this node.
func (mb *Member) IsRecovered() bool { return errors.Is(context.Cause(mb.ended), ErrRecovered) }

// GiveUp ends the membership of a node that is being recovered, and all that waits for its cluster.
func (mb *Member) GiveUp() { mb.end(ErrRecovered) }

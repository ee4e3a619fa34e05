package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/node/merger"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
	"pipelinedht/partition"
)

// loadMerge creates the merger if s has an unfinished merge.
func (n *Node) loadMerge(s datadir.State) error {
	if s.Merge == nil {
		return nil
	}
	mg, err := merger.New(n.ctx, merger.Config{
		Store: n.store, Intent: *s.Merge, Write: n.writeMerge, Now: n.clock.Now, Timeout: requestTimeout, Log: n.log,
		Fate: n.fateOf,
	})
	if err == nil {
		n.merger.Store(mg)
	}
	return err
}

// writeMerge writes a merged record to the current cluster, bypassing the request gate. Op.Since ensures that the
// primary's map includes this node, because a primary with an older map may still assign timestamps below the join's
// (see join.go).
func (n *Node) writeMerge(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	mbr := n.membership()
	h := mbr.Host()
	agreed := mbr.Raft.Map()
	if h == nil || agreed == nil {
		return partition.Outcome{}, partition.Info{}, partition.ErrUnavailable
	}

	if self, ok := agreed.Peer(mbr.Record.Node); ok {
		op.Since = self.UpAt
	}
	return h.Write(ctx, op)
}

// fateOf reports whether the current cluster still has the data that partition p held at the given ring version.
func (n *Node) fateOf(p partition.ID, since partition.RingVersion) merger.Fate {
	return fateIn(n.membership().Raft.Map(), p, since)
}

func fateIn(agreed *partition.Map, p partition.ID, since partition.RingVersion) merger.Fate {
	switch {
	case agreed == nil:
		return merger.Undecided
	case agreed.Rows[p].ResetAt > since:
		return merger.GivenUp
	case agreed.Rows[p].Unclean: // the elected replica may still decline, and the partition then restarts empty
		return merger.Undecided
	case slices.ContainsFunc(agreed.Rows[p].InSync, func(id partition.NodeID) bool { return !agreed.IsDown(id) }):
		return merger.Intact
	}
	return merger.Undecided
}

// mergeAll writes the remaining records from before the join into the current cluster, and then deletes the old
// replicas and Raft directory.
func (n *Node) mergeAll(ctx context.Context, mbr *member.Member, mg *merger.Merger) error {
	if !mg.IsFinished() {
		if err := mg.Run(ctx); err != nil {
			return err
		}
	}
	if mg.Intent.Announced {
		if err := mbr.Raft.Propose(ctx, &fsm.ImportDone{Recovery: mg.Intent.Recovery}); err != nil && !errors.Is(err, fsm.ErrUnknownPeer) {
			return err
		}
	}

	s := n.state.Get()
	s.Merge = nil
	if err := n.store.DropGeneration(mg.Intent.From, s.Meta()); err != nil {
		return fmt.Errorf("cannot delete the imported data: %w", err)
	}

	n.state.Set(s)
	n.merger.Store(nil)
	n.deleteRaft(mg.Intent.From)
	return nil
}

// recordConflicts logs any conflicting keys of an automatic join, and keeps their counts for the status.
func (n *Node) recordConflicts(counts status.MergeCounts) {
	if counts.Replaced+counts.Lost == 0 {
		return
	}
	n.mergeConflicts.Store(&status.MergeConflicts{At: time.Now(), Replaced: counts.Replaced, Dropped: counts.Lost})
	n.log.Warn("this node and its cluster had different values for some keys, and the later write of each key was kept",
		"replaced_in_cluster", counts.Replaced, "dropped_here", counts.Lost)
}

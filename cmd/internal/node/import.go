package node

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
)

// loadImport creates the importer if s has an unfinished import.
func (n *Node) loadImport(s state) error {
	if s.Import == nil {
		return nil
	}
	im, err := importer.New(n.ctx, importer.Config{
		Store: n.store, Intent: *s.Import, Write: n.writeImport, Now: n.clock.Now, Timeout: requestTimeout, Log: n.log,
		Fate: n.fateOf,
	})
	if err == nil {
		n.imports.Store(im)
	}
	return err
}

// writeImport writes an imported record to the current cluster, bypassing the gate. Only a primary whose map has
// this node may accept it (Op.Since), because others may still assign timestamps below the join's (see join.go).
func (n *Node) writeImport(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	mbr := n.membership()
	h, agreed := mbr.Host(), mbr.Raft.Map()
	if h == nil || agreed == nil {
		return partition.Outcome{}, partition.Info{}, partition.ErrUnavailable
	}
	if self, ok := agreed.Peer(mbr.Record.Node); ok {
		op.Since = self.UpAt
	}
	return h.Write(ctx, op)
}

// fateOf tells an import whether the current cluster still has what a partition held at a ring version.
func (n *Node) fateOf(p partition.ID, since partition.Version) importer.Fate {
	agreed := n.membership().Raft.Map()
	switch {
	case agreed == nil:
		return importer.Undecided
	case agreed.Table[p].ResetAt > since:
		return importer.GivenUp
	case slices.ContainsFunc(agreed.Table[p].InSync, func(id partition.NodeID) bool { return !agreed.IsSilent(id) }):
		return importer.Intact
	}
	return importer.Undecided
}

// endImportIfDone handles a crash just after the cluster has committed fsm.ImportDone. From then on deletes leave no
// tombstones, so importing again could resurrect keys. The membership's map must be up to date.
func (n *Node) endImportIfDone(mbr *member.Member) {
	im := n.imports.Load()
	if im == nil || !im.Intent.Announced {
		return
	}
	if self, ok := mbr.Raft.Map().Peer(mbr.Record.Node); ok && !self.Importing {
		im.Finish()
	}
}

// importAll imports all remaining records, and deletes the old generation.
func (n *Node) importAll(ctx context.Context, mbr *member.Member, im *importer.Importer) error {
	if !im.IsFinished() {
		if err := im.Run(ctx); err != nil {
			return err
		}
	}
	if im.Intent.Announced {
		if err := mbr.Raft.Propose(ctx, &fsm.ImportDone{}); err != nil && !errors.Is(err, fsm.ErrUnknownPeer) {
			return err
		}
	}
	s := n.state.get()
	s.Import = nil
	if err := n.store.DropGeneration(im.Intent.From, s.meta()); err != nil {
		return fmt.Errorf("delete the imported data: %w", err)
	}
	n.state.set(s)
	n.imports.Store(nil)
	n.deleteRaft(im.Intent.From)
	return nil
}

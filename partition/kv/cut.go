package kv

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// Cutter is a Table that has consistent cuts, from which backups without half a transaction are made: see txn.Cut.
type Cutter interface {
	// OpenCut pauses transactions for a moment, and opens a view of each partition.
	OpenCut(ctx context.Context) (txn.Cut, error)
	// RenewCut keeps a cut from being closed as idle, and ReleaseCut closes it. It is no error if the cut is gone.
	RenewCut(ctx context.Context, id txn.CutID) error
	ReleaseCut(ctx context.Context, id txn.CutID) error
	// ReadCut is PrefixSnapshotter.SnapshotOf for a view of a cut. It may also return txn.ErrViewLost.
	ReadCut(
		ctx context.Context, view txn.View, p partition.ID, prefix []byte,
		reserve func(bytes int) (release func(), err error), f func(partition.Page) error,
	) error
}

// IncrementalCutter is a Cutter that can tell what has changed between two cuts.
type IncrementalCutter interface {
	// OpenIncrement is OpenCut, and compares the cut with the position of an earlier one, unless since is empty. ReadCut
	// then also takes views with Changes, for which it may return txn.ErrChangesLost.
	OpenIncrement(ctx context.Context, since string) (txn.Increment, error)
}

var errNoCutter = errorf(Unsupported, "this server has no consistent backups")

// Cuts admits a caller to the consistent cuts of the Table. A cut pauses everybody's transactions and pins everybody's
// data, so it needs the permission to read all keys, even if only a prefix is read from it.
func (s *Service) Cuts(c Caller) (Cutter, error) {
	if err := s.Authorize(c, ReadKeys, ""); err != nil {
		return nil, err
	}
	table, ok := s.table.(Cutter)
	if !ok {
		return nil, errNoCutter
	}
	return table, nil
}

// IncrementalCuts is Cuts for incremental backups.
func (s *Service) IncrementalCuts(c Caller) (IncrementalCutter, error) {
	cuts, err := s.Cuts(c)
	if err != nil {
		return nil, err
	}
	table, ok := cuts.(IncrementalCutter)
	if !ok {
		return nil, errorf(Unsupported, "this server has no incremental backups")
	}
	return table, nil
}

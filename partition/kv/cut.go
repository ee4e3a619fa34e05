package kv

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// Cutter is a Table that supports cuts. A cut is a set of views, one per partition, that contains each transaction
// completely or not at all. Consistent backups are read from cuts; see txn.Cut.
type Cutter interface {
	// OpenCut pauses transactions for a moment, and opens a view of each partition.
	OpenCut(ctx context.Context) (txn.Cut, error)
	// RenewCut resets a cut's idle timeout, and ReleaseCut closes the cut. Neither fails if the cut no longer exists.
	RenewCut(ctx context.Context, id txn.CutID) error
	ReleaseCut(ctx context.Context, id txn.CutID) error
	// ReadCut passes the records under prefix in one partition's view to f, page by page, in the manner of
	// Table.Snapshot. It may also return txn.ErrViewLost.
	ReadCut(
		ctx context.Context, view txn.View, p partition.ID, prefix []byte,
		reserve func(bytes int) (release func(), err error), f func(partition.Page) error,
	) error
}

// IncrementalCutter is a Cutter that can tell what has changed between two cuts.
type IncrementalCutter interface {
	// OpenIncrement opens a cut for an incremental backup. The argument since is the position of the earlier cut to
	// compare with, or empty for none. ReadCut then accepts views with Changes set, and may return txn.ErrChangesLost
	// for them.
	OpenIncrement(ctx context.Context, since string) (txn.Increment, error)
}

var errNoCutter = errorf(Unsupported, "this server does not support consistent backups")

// Cuts authorizes the caller and returns the Table's Cutter. A cut pauses all transactions and pins all data, so it
// requires permission to read all keys, even if the caller reads only a prefix.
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

// IncrementalCuts authorizes the caller to read all keys, and returns the Table's interface for incremental backups.
func (s *Service) IncrementalCuts(c Caller) (IncrementalCutter, error) {
	cuts, err := s.Cuts(c)
	if err != nil {
		return nil, err
	}
	table, ok := cuts.(IncrementalCutter)
	if !ok {
		return nil, errorf(Unsupported, "this server does not support incremental backups")
	}
	return table, nil
}

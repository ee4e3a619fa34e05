package repository

import (
	"context"
	"io"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/txn"
)

// Cluster is the part of a client.Client that a Writer uses.
type Cluster interface {
	OpenCut(context.Context, client.CutOptions) (*client.Cut, error)
}

// cutData is the methods of a client.Cut.
type cutData interface {
	Backup(context.Context, io.Writer, client.BackupOptions) (keys int, err error)
	Increment(context.Context, io.Writer, client.BackupOptions) (keys int, err error)
	Close()
}

// openFunc opens a cut. Its data is apart from its description, so that a model can stand in for the cluster.
type openFunc func(context.Context, client.CutOptions) (*client.Cut, cutData, error)

func cutsOf(cluster Cluster) openFunc {
	return func(ctx context.Context, o client.CutOptions) (*client.Cut, cutData, error) {
		cut, err := cluster.OpenCut(ctx, o)
		return cut, cut, err
	}
}

// isDeadEnd reports whether no increment can build on a cut, because a node is too old, or Raft has no quorum.
func isDeadEnd(cut *client.Cut) bool {
	position, ok := txn.ParseCutPosition(cut.Position)
	return cut.Position == "" || (ok && position.Mark == 0)
}

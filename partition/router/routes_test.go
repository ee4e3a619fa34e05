package router

import (
	"errors"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// Clients retry ErrUnavailable, and would keep retrying until someone upgraded the older node.
func TestRequestsAboveFeatureLevelAreUnsupported(t *testing.T) {
	r, stop := startRouter(&scriptedNet{replies: []reply{done}}, mapWithPrimary(10, 2))
	defer stop()
	ctx, key := t.Context(), []byte("k")
	errs := make(map[string]error)
	_, _, errs["add"] = r.Write(ctx, partition.Op{Kind: partition.OpAdd, Key: key})
	_, _, errs["put that keeps the TTL"] = r.Write(ctx, partition.Op{Kind: partition.OpPut, Key: key, KeepEnd: true})
	_, errs["transaction"] = r.Transact(ctx, &txn.Request{})
	_, errs["cut"] = r.OpenCut(ctx)
	_, errs["cut for an increment"] = r.OpenLocatedCut(ctx)
	errs["view of a cut"] = r.ReadCut(ctx, txn.View{}, 0, nil, func(int) (func(), error) { return func() {}, nil }, nil)
	for request, err := range errs {
		if !errors.Is(err, errors.ErrUnsupported) || !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("%s: got %v, want an error that is both unsupported and unavailable", request, err)
		}
	}
}

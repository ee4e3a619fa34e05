package kv

import (
	"context"
	"fmt"

	"pipelinedht/partition"
)

// A node that leaves its cluster continues standalone, and may join another cluster. Writes through that node would
// then be invisible to the other clients, and two clients could hold the same lock. To prevent this, a request may name
// the cluster that it expects. Any other cluster rejects the request without executing it.
//
// A node cannot change clusters during a Table call, so the Table only needs to call CheckCluster before executing each
// call.

// clusterKey is the context key of the partition.ClusterID that a request expects.
type clusterKey struct{}

// ClusterID returns the node's current cluster, or 0 if the node has just started and does not know it yet.
func (s *Service) ClusterID() partition.ClusterID {
	if m := s.cluster.Ring(); m != nil {
		return m.Cluster
	}
	return 0
}

// Retired returns an error if the node has left its cluster and rejects all requests for keys. The Table returns the
// same error, but checking first lets a server reject a whole request before it starts the response.
func (s *Service) Retired() error {
	if s.retired == nil {
		return nil
	}
	return s.retired()
}

// ExpectCluster returns a context whose operations fail with WrongCluster unless the node is in the expected cluster.
// It also returns that error if the node is already in a different cluster.
func (s *Service) ExpectCluster(ctx context.Context, expected partition.ClusterID) (context.Context, error) {
	ctx = context.WithValue(ctx, clusterKey{}, expected)
	if current := s.ClusterID(); current != 0 {
		return ctx, CheckCluster(ctx, current)
	}
	return ctx, nil
}

// CheckCluster returns an error if ctx belongs to a request that expects a cluster ID other than current.
func CheckCluster(ctx context.Context, current partition.ClusterID) error {
	expected, ok := ctx.Value(clusterKey{}).(partition.ClusterID)
	if !ok || expected == current {
		return nil
	}
	return &Error{Code: WrongCluster, Err: &WrongClusterError{expected, current}}
}

// WrongClusterError reports that a request expected a different cluster than the one this node is in.
type WrongClusterError struct{ Expected, Current partition.ClusterID }

func (e *WrongClusterError) Error() string {
	return fmt.Sprintf("%v: the request is for the cluster %s, but this node is in the cluster %s. "+
		"The node may have left the requested cluster. Send the request to another node of that cluster",
		partition.ErrUnavailable, e.Expected, e.Current)
}

func (*WrongClusterError) Unwrap() error { return partition.ErrUnavailable }

// errClusterChanged ends a scan or watch, which would otherwise mix the keys of two clusters.
var errClusterChanged = fmt.Errorf("%w: the node has joined or left a cluster", partition.ErrUnavailable)

package httpapi

import (
	"context"
	"fmt"
	"net/http"

	"pipelinedht/partition"
)

// A node that leaves its cluster goes on alone, and may join another cluster. A client that uses this node
// would then write where the other clients do not look. Two clients could have the same lock. So a request
// may name the cluster that it is for, in the header DHT-Cluster. In another cluster it gets 421, and has no
// effect.
//
// Node and Table do not change clusters while a request is under way in one of them. So it is enough that the
// Table calls CheckCluster with the cluster in which it is about to carry out a call.

const anyCluster = "*" // the client does not know the cluster, and wants to be told

// clusterHeader is a variable, because staticcheck takes a constant for a mistyped name.
var clusterHeader = "DHT-Cluster"

// clusterKey is where the context of a request has the partition.ClusterID that it is for.
type clusterKey struct{}

// forCluster returns the request with the cluster that it is for in its context, and tells the client this
// cluster. A request that names no cluster stays as it is.
func forCluster(w http.ResponseWriter, r *http.Request, c Cluster) (*http.Request, error) {
	given := r.Header["Dht-Cluster"]
	if given == nil {
		return r, nil
	}
	var present, wanted partition.ClusterID
	if m := c.Ring(); m != nil {
		present = m.Cluster
	}
	if len(given) != 1 || given[0] != anyCluster && wanted.UnmarshalText([]byte(given[0])) != nil {
		return nil, faultf(http.StatusBadRequest, "%s: send one cluster ID, as /readyz returns it in this header, "+
			"or * to get the ID in the response", clusterHeader)
	}
	if given[0] == anyCluster {
		wanted = present
	}
	if wanted == 0 { // the node has just started, and knows no cluster yet
		return r, nil
	}
	ctx := context.WithValue(r.Context(), clusterKey{}, wanted)
	if present != 0 {
		if err := CheckCluster(ctx, present); err != nil {
			return nil, err
		}
	}
	setHeader(w, clusterHeader, wanted.String())
	return r.WithContext(ctx), nil
}

// CheckCluster returns an error if ctx belongs to a request for another cluster than the present one.
func CheckCluster(ctx context.Context, present partition.ClusterID) error {
	wanted, named := ctx.Value(clusterKey{}).(partition.ClusterID)
	if !named || wanted == present {
		return nil
	}
	return &fault{status: http.StatusMisdirectedRequest, err: &misdirected{wanted, present}}
}

// misdirected is the error for a request that is for another cluster than the present one.
type misdirected struct{ wanted, present partition.ClusterID }

func (m *misdirected) Error() string {
	return fmt.Sprintf("%v: the request is for the cluster %s, and this node is in the cluster %s. It may have left the first one. "+
		"Send the request to another node of that cluster, or start over in this one", partition.ErrUnavailable, m.wanted, m.present)
}

func (*misdirected) Unwrap() error { return partition.ErrUnavailable }

// tellCluster sets the header with the ID of the node's cluster.
func tellCluster(w http.ResponseWriter, m *partition.Map) {
	if m != nil {
		setHeader(w, clusterHeader, m.Cluster.String())
	}
}

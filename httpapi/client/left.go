package client

import (
	"context"
	"errors"
	"net/http"
	"strings"
)

// leftReason is in the response to /readyz of a node that has left its cluster, in all releases. Such a node still serves the
// keys that it has kept, as a cluster of one, and no other response tells it from a node that is meant to be alone.
const leftReason = "has left its cluster"

// saysLeft reports whether err is the response to /readyz of a node that has left its cluster.
func saysLeft(err error) bool {
	reqErr, ok := errors.AsType[*Error](err)
	return ok && reqErr.Status == http.StatusServiceUnavailable && strings.Contains(reqErr.Detail, leftReason)
}

// hasLeft reports whether the cluster is a node that has left another one. It retries until that node itself responds:
// behind a load balancer, another one may.
func (ps *primaries) hasLeft(ctx context.Context) (bool, error) {
	if len(ps.primaries) > 1 {
		return false, nil
	}
	nodes := ps.startingAt(ps.primaries[0])
	probe := call{method: http.MethodGet, path: "/readyz"}
	for {
		cluster, err := nodes.currentNode().probeReady(ctx)
		if cluster == ps.cluster || cluster == anyCluster {
			return saysLeft(err), nil
		}
		if cluster != "" {
			err = probe.fail(errors.New("the node has joined or left a cluster"), false)
		}
		if err = nodes.advance(ctx, err); err != nil {
			return false, err
		}
	}
}

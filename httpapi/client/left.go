package client

import (
	"context"
	"errors"
	"net/http"

	"pipelinedht/httpapi/errcode"
)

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
			return hasCode(err, errcode.LeftCluster), nil
		}
		if cluster != "" {
			err = probe.fail(errors.New("the node has joined or left a cluster"), false)
		}
		if err = nodes.advance(ctx, err); err != nil {
			return false, err
		}
	}
}

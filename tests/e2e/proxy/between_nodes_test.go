//go:build e2e

package proxy_test

import (
	"testing"

	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// TestProxyBetweenNodesIsReported joins through nginx, which does not forward the protocol between nodes.
// Sidecars in Kubernetes behave alike.
func TestProxyBetweenNodesIsReported(t *testing.T) {
	t.Parallel()
	member := harness.Start(t, "peer1")
	address := webserver.Nginx.Start(t, `server { listen 80; location / { proxy_pass http://10.0.0.1:9876; } }`, member.Address())
	n := harness.NewNode(t, harness.Spec{Name: "peer2"})
	n.Launch(harness.FreePort(t), "--join", address)
	harness.AwaitUnready(t, n, "an HTTP proxy is between them")
}

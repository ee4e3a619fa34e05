package tests

import (
	"testing"

	"pipelinedht/tests/harness"
)

// TestLongProxyBetweenNodesIsReported joins through nginx, which does not forward the protocol between nodes.
// Sidecars in Kubernetes behave alike.
func TestLongProxyBetweenNodesIsReported(t *testing.T) {
	t.Parallel()
	member := harness.Start(t, "peer1")
	address := proxies[0].start(t, `server { listen 80; location / { proxy_pass http://10.0.0.1:9876; } }`, member.Address())
	n := harness.NewNode(t, harness.Spec{Name: "peer2"})
	n.Launch(harness.FreePort(t), "--join", address)
	awaitUnreadyReason(t, n, "an HTTP proxy stands in between")
}

package tests

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// awaitUnreadyReason waits until the response of /readyz contains these words.
func awaitUnreadyReason(t *testing.T, n *harness.Node, words string) {
	t.Helper()
	harness.Await(t, 30*time.Second, n.Name+" says why it is not ready", func() error {
		if resp, _ := n.Do("GET", "/readyz", nil); !strings.Contains(resp.Body, words) {
			return fmt.Errorf("it says %q, want %q", resp.Body, words)
		}
		return nil
	})
}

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

// TestLongJoinReportsDuplicateNodeName has two machines with the same host name, as clones of one image have. While
// the first is down, the second takes its place.
func TestLongJoinReportsDuplicateNodeName(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--partitions", "8")
	harness.AwaitSettled(t, nodes)
	same := harness.NewNode(t, harness.Spec{Name: nodes[2].Name})
	same.Launch(harness.FreePort(t), "--join", nodes[0].Address())
	awaitUnreadyReason(t, same, "start this node under another --name")
	nodes[2].Kill()
	same.AwaitReady()
	nodes[2].Launch(nodes[2].Port)
	awaitUnreadyReason(t, nodes[2], "by another node with its name")
}

package tests

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestTLSBetweenNodesIsEnabledByRollingRestart adds a secret, and with it TLS between nodes, to a live cluster, and
// TLS for clients too. The first round of restarts still admits plaintext, the second does not. Clients use only ready
// nodes, as behind a load balancer, and no request may fail.
func TestTLSBetweenNodesIsEnabledByRollingRestart(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, size(5, 3))
	w := startRegisterWorkload(t, slices.Clone(nodes), nil)
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	ca.Write("secret", []byte("a secret of the tests"))
	secured := []string{"--secret-file", ca.File("secret"), "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}
	for _, args := range [][]string{append(slices.Clone(secured), "--plain", "--plain-nodes"), secured} {
		for _, n := range nodes {
			w.restart(n, args...)
		}
	}
	w.verify()
}

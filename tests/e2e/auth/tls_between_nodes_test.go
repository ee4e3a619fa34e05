//go:build e2e

package auth_test

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestTLSBetweenNodesIsEnabledByRollingRestart adds a secret, and with it TLS between nodes, to a live cluster, and
// TLS for clients too. The first round of restarts still admits plaintext, the second does not. Clients use only ready
// nodes, as behind a load balancer, and no request may fail.
func TestTLSBetweenNodesIsEnabledByRollingRestart(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, soak.Size(3, 5), "--partitions", "32")
	w := clients.StartRegisterWorkload(t, nodes)
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	ca.Write("secret", []byte("a secret of the tests"))
	secured := []string{"--secret-file", ca.File("secret"), "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}
	for _, args := range [][]string{append(slices.Clone(secured), "--plain", "--plain-nodes"), secured} {
		for _, n := range nodes {
			w.Restart(n, args...)
		}
	}
	w.Verify()
}

//go:build e2e

package sdk_test

import (
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The scripts bring their own fake nodes and clocks.
func TestNetworkSuitesPass(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("client", time.Hour)
	ca.Issue("renewed", time.Hour)
	ca.IssueBetween("early", time.Hour, 2*time.Hour)
	ca.IssueBetween("expired", -time.Hour, -time.Minute)

	for _, script := range []string{"network_test.py", "network_test.mjs"} {
		runScript(t, packagedClients(t), []string{"CERTIFICATES=" + ca.File("."), "PYTHONWARNINGS=error"}, script)
	}
}

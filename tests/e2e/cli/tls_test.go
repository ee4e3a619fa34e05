//go:build e2e

package cli_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// The certificate has the name that clients use, but not the address that the node advertises.
func TestCLIReportsAddressMissingFromCertificate(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", 90*24*time.Hour)
	n := harness.Start(t, "peer1", "--host", "127.0.0.1", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	for line, want := range map[string]string{
		"get k --addr https://127.0.0.1:%d":                      `dht: the node's certificate is not valid for "127.0.0.1"`,
		"bench --all-nodes --time 1 --addr https://localhost:%d": "dht: --all-nodes cannot use the advertised address 127.0.0.1:",
	} {
		r := harness.Shell(t, `DHT_CA="$1" "$0" `+fmt.Sprintf(line, n.Port), ca.File("ca.crt"))
		if r.Exit != harness.ExitFailure || !strings.HasPrefix(r.Stderr, want) {
			t.Errorf("dht %s: got %+v, want %s", line, r, want)
		}
	}
}

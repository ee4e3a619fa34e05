//go:build e2e

package sdk_test

import (
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// In a busy process, a response can arrive before the TLS layer has reported that the request was written. The client
// must still reuse the connection. Each script makes a hundred sequential calls beside other work.
func TestBusyProcessReusesTLSConnections(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.Start(t, "peer1", "--partitions", "4", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))

	for _, c := range []struct {
		language, script string
		maxConnections   int64
	}{
		{"node_http", "busy.mjs", 1},
		{"node", "busy.mjs", 2}, // fetch frees a connection one event loop turn late, so it alternates between two
		{"python3", "busy.py", 1},
		{"asyncio", "busy.py", 1},
	} {
		t.Run(c.language, func(t *testing.T) {
			r := newRelay(t, n.Address())
			address := strings.Replace(r.listen(false), "127.0.0.1", "localhost", 1)
			env := []string{"DHT_ADDR=https://" + address, "DHT_CA=" + ca.File("ca.crt"), "NODE_EXTRA_CA_CERTS=" + ca.File("ca.crt")}

			runScript(t, clientsIn(t, c.language), env, c.script, c.language)

			if got := r.accepted.Load(); got == 0 || got > c.maxConnections {
				t.Errorf("the client opened %d connections, want 1 to %d", got, c.maxConnections)
			}
		})
	}
}

//go:build e2e

package proxy_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/httpapi/client"
	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// putAtOnce starts the given number of Puts at the same time, and returns the first error.
func putAtOnce(t *testing.T, c *client.Client, calls int) error {
	var puts errgroup.Group
	for i := range calls {
		puts.Go(func() error {
			_, err := c.Put(t.Context(), fmt.Sprint(i), []byte("v"), client.PutOptions{})
			return err
		})
	}
	return puts.Wait()
}

// Each new connection costs a TLS node a handshake, so a proxy that reconnects for most calls sustains an overload.
func TestDocumentedNginxReusesConnectionsForBacklog(t *testing.T) { // not parallel: it would starve the nodes of other tests
	const calls = 10_000
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.Start(t, "peer1", "--partitions", "4", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	relay := startRelay(t, n.Address())

	nginx := proxy{Server: webserver.NginxWith(harness.MatchIn(t, "docs/operations/proxies.md", "(?s)```nginx\n(worker_.*?)```"))}
	settings := strings.NewReplacer("http://dht", "https://dht", "/store", "").Replace(nginx.documented(t))
	address := nginx.Start(t, settings, relay.Addr().String())
	probe := harness.NewClient(address)
	defer probe.Close()
	harness.Await(t, 20*time.Second, "nginx responds", probe.CheckReady)

	c := client.New(address)
	defer c.Close()
	must(t, putAtOnce(t, c, calls))

	if got := relay.accepted.Load(); got > calls/4 {
		t.Errorf("nginx opened %d connections for %d calls, want at most %d", got, calls, calls/4)
	}
}

func TestTenThousandCallsStartedAtOnceSucceed(t *testing.T) { // not parallel, for the same reason
	n := harness.Start(t, "peer1", "--partitions", "4")
	for _, disableMerging := range []bool{false, true} {
		c := client.New(n.Address())
		defer c.Close()
		c.DisableMerging = disableMerging

		must(t, putAtOnce(t, c, 10_000))
	}
}

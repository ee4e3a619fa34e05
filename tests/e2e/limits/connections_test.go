//go:build e2e

package limits_test

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// TestConnectionLimitEvictsIdleConnections opens twice as many connections as a node keeps. The node closes
// those that have been idle longest, and serves every request.
func TestConnectionLimitEvictsIdleConnections(t *testing.T) {
	const maxConnections = 4096 // the node's limit
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Env: []string{"GOMEMLIMIT=1GiB"}})
	for i := range 2 * maxConnections {
		c, err := net.Dial("tcp", n.Address())
		if errors.Is(err, syscall.EMFILE) {
			t.Skipf("the test may have only %d connections open, and needs %d", i, 2*maxConnections)
		}
		must(t, err)
		defer c.Close()
	}
	pairs := harness.NumberedPairs("key", 100)
	harness.Load(t, pairs, n)
	harness.Verify(t, pairs, n)
	harness.Await(t, 30*time.Second, "the oldest connections are closed", func() error {
		open, err := n.Metric("dht_http_connections")
		if err == nil && open > maxConnections {
			err = errors.New("too many are open")
		}
		return err
	})
}

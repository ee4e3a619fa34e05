//go:build e2e

package cluster_test

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"testing"

	"pipelinedht/tests/harness"
)

// Clients send DHT-Cluster and keep writing while their node leaves that cluster. Every acknowledged write must be
// in the cluster, and after the leave the node responds with 421.
func TestLeaverRejectsWritesForFormerCluster(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "32")
	harness.AwaitSettled(t, nodes)
	leaver, rest := nodes[2], nodes[:2]
	resp, err := leaver.Do("GET", "/readyz", nil)
	must(t, err)
	cluster := resp.Header.Get("DHT-Cluster")

	done := make([]int, 8)
	var running sync.WaitGroup
	for i := range done {
		add := func() error {
			_, err := leaver.Do("POST", fmt.Sprintf("/db/steps-%d?add=1", i), nil, "DHT-Cluster", cluster)
			return err
		}
		must(t, add()) // so that the key exists, however late the goroutine runs
		done[i] = 1

		running.Go(func() {
			for {
				err := add()
				var statusErr *harness.StatusError
				switch {
				case err == nil:
					done[i]++
				case errors.As(err, &statusErr) && statusErr.Status == http.StatusMisdirectedRequest:
					return
				default:
					t.Error(err)
					return
				}
			}
		})
	}

	_, err = leaver.Do("POST", "/dht/leave", nil)
	must(t, err)
	running.Wait()

	for i, steps := range done {
		if text, _, err := rest[i%2].Get(fmt.Sprintf("steps-%d", i)); err != nil || text != strconv.Itoa(steps) {
			t.Errorf("steps-%d: the cluster has %q, %v; want the %d steps that were confirmed", i, text, err, steps)
		}
	}
}

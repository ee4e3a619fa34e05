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

func TestLeaverKeepsItsKeysAndClusterKeepsAll(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 4)
	pairs := harness.NumberedPairs("key", 500)
	harness.Load(t, pairs, nodes...)
	// The first node is likely to lead Raft, the last one is not: both must be able to leave.
	for i, leaver := range []*harness.Node{nodes[3], nodes[0], nodes[1]} {
		listed, err := leaver.Keys()
		must(t, err)
		if len(listed) == 0 || len(listed) == len(pairs) {
			t.Fatalf("%s lists %d of %d keys before it leaves", leaver.Name, len(listed), len(pairs))
		}
		_, err = leaver.Do([]string{"GET", "POST"}[i%2], "/dht/leave", nil)
		must(t, err)
		nodes = harness.Without(nodes, leaver)
		harness.CheckPeers(t, nodes...)
		harness.Verify(t, pairs, nodes...)
		harness.CheckCluster(t, pairs.Subset(listed), leaver)
	}
}

// Clients send DHT-Cluster and keep writing while their node leaves that cluster. Every acknowledged write must be
// in the cluster, and after the leave the node responds with 421.
func TestLeaverRejectsWritesForFormerCluster(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3)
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

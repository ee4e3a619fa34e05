package client_test

import (
	"net/http"
	"sync"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/errcode"
)

// Each of a Client's first requests searches for the cluster, and the first to find it changes the current node.
func TestConcurrentFirstWritesAvoidNodeThatHasLeft(t *testing.T) {
	simulated(t, func(t *testing.T) {
		left := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "alone")
			if r.URL.Path != "/readyz" {
				t.Errorf("the node that has left got a write for the cluster %q", r.Header.Get("DHT-Cluster"))
				return
			}
			time.Sleep(10 * time.Millisecond)
			w.Header().Set(errcode.Header, errcode.LeftCluster)
			w.WriteHeader(http.StatusServiceUnavailable)
		})

		member := fakeNodeClient(t, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("DHT-Cluster", "c")
			if r.Header.Get("DHT-Cluster") == "alone" {
				w.WriteHeader(http.StatusMisdirectedRequest)
			}
		})

		c := newClient(t, left.Address(), member.Address())
		var writers sync.WaitGroup
		for range 2 {
			writers.Go(func() {
				if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{}); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(time.Millisecond)
		}
		writers.Wait()
	})
}

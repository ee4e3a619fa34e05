package cluster

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// After all nodes have changed addresses, dht join gives a member the addresses of the others. The message must
// not suggest that this had no effect.
func TestJoinReportsExistingMembership(t *testing.T) {
	t.Parallel()
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("DHT-Already-Member", "true")
	}))
	defer member.Close()
	got := dht.Run(t, "", nil, "join", "--addr", member.Listener.Addr().String(), "peer2:localhost:9877")
	got.Expect(t, "dht join at a member", 0, "the node is a member of that cluster already\n")
}

func TestJoinReportsStallWhileLeavingOldCluster(t *testing.T) {
	t.Parallel()
	expectStallOnce(t, "join", "localhost:9877")
}

func TestJoinWarnsAboutCorruptionWithJSONOutput(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("DHT-Import-Damaged", "2")
	}))
	defer node.Close()

	got := dht.Run(t, "", nil, "join", "-o", "json", "--addr", node.Listener.Addr().String(), "localhost:9877")

	if got.Status != 0 || !strings.Contains(got.Stderr, "skipped 2 ranges of keys") || !strings.Contains(got.Stdout, `"damaged"`) {
		t.Errorf("got %+v", got)
	}
}

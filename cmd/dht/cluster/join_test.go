package cluster

import (
	"net/http"
	"net/http/httptest"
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

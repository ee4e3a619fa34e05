package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// When all nodes have new addresses, dht join tells one of them where the others are. The answer must not
// sound as if this had not helped.
func TestJoinReportsExistingMembership(t *testing.T) {
	t.Parallel()
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("DHT-Already-Member", "true")
	}))
	defer member.Close()
	got := runCLI(t, "", nil, "join", "--addr", member.Listener.Addr().String(), "peer2:localhost:9877")
	got.expect(t, "dht join at a member", 0, "the node is a member of that cluster already\n")
}

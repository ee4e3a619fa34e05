package tools

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/dht/clitest"
)

var dht = clitest.With(Bench)

// fakeLatency keeps a closed loop of requests from taking a whole core.
const fakeLatency = 5 * time.Millisecond

// fakeNode is a cluster of one node that keeps only the names of its keys, and takes values of up to 1 MiB.
type fakeNode struct {
	*clitest.Node
	keys sync.Map
}

func startFakeNode(t *testing.T, keys ...string) *fakeNode {
	n := new(fakeNode)
	for _, key := range keys {
		n.keys.Store(key, true)
	}
	server := httptest.NewServer(n)
	t.Cleanup(server.Close)
	n.Node = dht.At(server.URL)
	return n
}

func (n *fakeNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer time.Sleep(fakeLatency)
	size, _ := io.Copy(io.Discard, r.Body)
	key := strings.TrimPrefix(r.URL.Path, "/db/")
	switch {
	case r.URL.Path == "/dht/ring":
		fmt.Fprintf(w, `{"peers":[{"id":"1","address":%q}],"table":[{"primary":"1"}],"settings":{"replicas":1}}`, r.Host)
	case size > 1<<20:
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	case r.Method == http.MethodPut:
		n.keys.Store(key, true)
	case r.Method == http.MethodDelete:
		n.keys.Delete(key)
	}
}

// expectOnly fails the test unless the node has that key and no other.
func (n *fakeNode) expectOnly(t *testing.T, want string) {
	t.Helper()
	var got []any
	for key := range n.keys.Range {
		got = append(got, key)
	}
	if len(got) != 1 || got[0] != want {
		t.Errorf("the node has the keys %q, want only %q", got, want)
	}
}

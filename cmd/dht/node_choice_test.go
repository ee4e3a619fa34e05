package main

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestCommandsForKeysWarnAtNodeThatHasLeft(t *testing.T) {
	first := startNode(t, nil, "--name", "peer1", "--partitions", "4")
	n := startNode(t, nil, "--name", "peer2", "--join", first.address)
	n.run(t, "", "ready", "--wait").expect(t, "ready", exitOK, "")
	n.run(t, "", "leave").expect(t, "leave", exitOK, "")
	file := filepath.Join(t.TempDir(), "backup")
	for _, line := range []string{
		"put k v", "get k", "get -r k", "add n", "expire k 60", "keys", "count", "export", "backup " + file, "restore " + file, "del k",
		"lock l -- true", "import -",
	} {
		if got := n.run(t, `{"key":"k","value":"v"}`, splitArgs(line)...); got.status != exitOK || strings.Count(got.stderr, "has left its cluster") != 1 {
			t.Errorf("dht %s: got %+v, want success and a warning", line, got)
		}
	}
	if got := n.run(t, "", "export", "--addr", n.address+","+n.address); strings.Count(got.stderr, "has left its cluster") != 1 {
		t.Errorf("all given nodes have left: got %+v, want a warning", got)
	}
	n.run(t, "", "peers", "--addr", n.address+","+first.address).expect(t, "peers", exitOK, "peer1\n")
	n.run(t, "", "leave", "--alone").expect(t, "leave --alone", exitOK, "")
	for _, n := range []*testNode{first, n} {
		if got := n.run(t, "", "put", "k", "v"); got.status != exitOK || got.stderr != "" {
			t.Errorf("a node that is meant to serve: got %+v", got)
		}
	}
}

func TestSeveralAddresses(t *testing.T) {
	live := startNode(t, nil, "--name", "peer1")
	awaitReady(t, live)
	// The live node is named twice, so that a probe that times out on a busy machine has a second chance.
	n := testNode{address: deadAddress(t) + "," + live.address + "," + live.address}
	for _, line := range []string{"status --json", "peers", "config", "where k"} {
		if got := n.run(t, "", splitArgs(line)...); got.status != exitOK || !strings.Contains(got.stderr, "so this goes to http://"+live.address) {
			t.Errorf("dht %s: got %+v, want the response of the live node", line, got)
		}
	}
	for _, line := range []string{"ready", "leave", "keys --local"} {
		if got := n.run(t, "", splitArgs(line)...); got.status != exitError || !strings.Contains(got.stderr, "goes to the first address") {
			t.Errorf("dht %s: got %+v, want an error of the first node", line, got)
		}
	}
}

func TestBenchLoadsEveryAddressOfItsCluster(t *testing.T) {
	var addresses []string
	var requests [3]atomic.Int64
	for i, cluster := range []string{"one", "one", "other"} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/dht/ring" {
				w.Write([]byte(`{"cluster":"` + cluster + `","peers":[{"name":"a"},{"name":"b"}],"settings":{"replicas":1}}`))
			} else if r.Method == http.MethodPut {
				requests[i].Add(1)
			}
		}))
		defer node.Close()
		addresses = append(addresses, node.Listener.Addr().String())
	}
	n := testNode{address: strings.Join(addresses, ",")}
	got := n.run(t, "", splitArgs("bench --time 1 --connections 2 --keys 2 --reads 0")...)
	if got.status != exitOK || requests[0].Load() == 0 || requests[1].Load() == 0 || requests[2].Load() > 0 {
		t.Errorf("got %+v, and %d, %d and %d PUTs", got, requests[0].Load(), requests[1].Load(), requests[2].Load())
	}
	if !strings.Contains(got.stderr, addresses[2]+" gets no load: it is in another cluster") {
		t.Errorf("it printed %q", got.stderr)
	}
}

package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestConfigShowsAndChangesSettings(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1", "--partitions", "8")
	awaitReady(t, n)
	n.run(t, "", "config").expect(t, "dht config", exitOK, "cluster     -\npartitions  8\nreplicas    3\nmissing     200\n")
	n.run(t, "", "config", "missing", "404").expect(t, "a new status", exitOK, "missing is 404\n")
	n.run(t, "", "config", "replicas", "5").expect(t, "more replicas than nodes", exitOK,
		"replicas is 5\nthe cluster has only 1 node, so each partition has 1 replica, not 5, until more nodes join\n")
	n.run(t, "", "config", "replicas").expect(t, "one value", exitOK, "5\n")
	const asJSON = "{\n  \"cluster\": \"\",\n  \"partitions\": 8,\n  \"replicas\": 5,\n  \"missing\": 404\n}\n"
	n.run(t, "", "config", "-o", "json").expect(t, "-o json", exitOK, asJSON)
	n.run(t, "", "config", "--json").expect(t, "--json", exitOK, asJSON)
	if got := n.run(t, "", "get", "none"); got.status != exitNotFound {
		t.Errorf("a missing key: got %+v", got)
	}
	if got := n.run(t, "", "leave", "--cancel", "peer1"); got.status != exitError || !strings.Contains(got.stderr, "no leave is under way at peer1") {
		t.Errorf("a cancel without a leave: got %+v", got)
	}
}

func TestConfigAndLeaveCancelDetectOlderRelease(t *testing.T) {
	t.Parallel()
	older := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/dht/leave" {
			http.Error(w, "DELETE is not possible here: use GET, POST", http.StatusMethodNotAllowed)
		} else {
			http.Error(w, "there is no /dht/config here", http.StatusNotFound)
		}
	}))
	defer older.Close()
	for _, line := range []string{"config", "config replicas 5", "leave --cancel"} {
		got := runCLI(t, "", nil, append(strings.Fields(line), "--addr", older.Listener.Addr().String())...)
		if got.status != exitError || !strings.Contains(got.stderr, "has an older release") {
			t.Errorf("dht %s: got %+v", line, got)
		}
	}
}

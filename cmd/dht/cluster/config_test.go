package cluster

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestCommandsReportOlderReleaseWhenNodeLacksTheirEndpoint(t *testing.T) {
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
		got := dht.Run(t, "", nil, append(strings.Fields(line), "--addr", older.Listener.Addr().String())...)
		if got.Status != cli.ExitError || !strings.Contains(got.Stderr, "has an older release") {
			t.Errorf("dht %s: got %+v", line, got)
		}
	}
}

func TestReplicasPromptCountsFewestCopiesOfAcknowledgedWrite(t *testing.T) {
	for replicas, want := range map[int]string{1: "1 node", 2: "1 node", 3: "2 nodes", 4: "2 nodes", 5: "3 nodes", 6: "3 nodes"} {
		if got := fewerReplicasQuestion(7, replicas); !strings.Contains(got, "losing "+want+" can lose data") {
			t.Errorf("%d replicas: got %q, want a warning about losing %s", replicas, got, want)
		}
	}
}

package cluster

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
)

func TestForgetReportsSpaceShortfall(t *testing.T) {
	t.Parallel()
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("DHT-Peer-Gone", "true")
		w.Header().Set("DHT-Shortfall", "32212254720")
	}))
	defer member.Close()
	got := dht.Run(t, "", nil, "forget", "--addr", member.Listener.Addr().String(), "peer3")
	if got.Status != cli.ExitOK || !strings.Contains(got.Stdout, "peer3 is removed. The other nodes lack about 30") {
		t.Errorf("got %+v", got)
	}
}

package keys

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

func TestWatchExitsCleanlyOnInterrupt(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/db" {
			cancel()
			<-r.Context().Done()
		}
	}))
	defer node.Close()
	var printed bytes.Buffer
	p := &cli.Program{Commands: dht, Stdout: &printed, Stderr: &printed, LookupEnv: clitest.FakeEnv(nil)}
	if status := p.Run(ctx, []string{"watch", "k", "--addr", strings.TrimPrefix(node.URL, "http://")}); status != cli.ExitOK || printed.Len() > 0 {
		t.Errorf("got exit status %d and %q", status, &printed)
	}
}

func TestWatchSaysThatItWaitsForQuorum(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `{"event":"synced","id":"c-1"}`)
		fmt.Fprintln(w, `{"status":503,"code":"nodes_missing","detail":"two nodes are down"}`)
	}))
	defer node.Close()

	dht.At(node.URL).RunUntil(t, "waiting for a node with a quorum", "watch", "k")
}

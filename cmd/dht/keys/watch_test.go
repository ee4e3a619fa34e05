package keys

import (
	"bytes"
	"context"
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

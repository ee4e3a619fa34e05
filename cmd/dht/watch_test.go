package main

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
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
	p := &program{stdout: &printed, stderr: &printed, lookupEnv: fakeEnv(nil)}
	if status := p.run(ctx, []string{"watch", "k", "--addr", strings.TrimPrefix(node.URL, "http://")}); status != exitOK || printed.Len() > 0 {
		t.Errorf("got exit status %d and %q", status, &printed)
	}
}

package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/httpapi/client"
)

// Errors are for people who know neither HTTP nor Go.
func TestErrorsSuggestNextStep(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1", "--max-value", "1KiB")
	tls := httptest.NewTLSServer(http.NotFoundHandler())
	defer tls.Close()
	n.run(t, "", "put", "k", "v").expect(t, "put", exitOK, "")
	for _, c := range []struct{ line, says string }{
		{"get k --addr " + deadAddress(t), "If there was a node, restart it"},
		{"get k --addr https://" + n.address, "this node speaks http, not https"},
		{"get k --addr " + tls.Listener.Addr().String(), "this node speaks https"},
		{"get k --addr https://" + tls.Listener.Addr().String(), "DHT_CA"},
		{"put k v --if-absent", "version"},
		{"put " + strings.Repeat("k", 5000) + " v", "key of 5000 bytes"},
		{"put k " + strings.Repeat("v", 2000), "--max-value SIZE"},
	} {
		got := n.run(t, "", splitArgs(c.line)...)
		if !strings.Contains(got.stderr, c.says) || strings.Contains(got.stderr, "/db/") || strings.Contains(got.stderr, "status") || len(got.stderr) > 400 {
			t.Errorf("dht %.60s: got %.600q, want %q and no request", c.line, got.stderr, c.says)
		}
		if got := n.run(t, "", append(splitArgs(c.line), "--verbose")...); !strings.Contains(got.stderr, "/db/k") || len(got.stderr) > 500 {
			t.Errorf("dht %.60s --verbose: got %.600q, want the request", c.line, got.stderr)
		}
	}
}

func TestFileErrorsNameThePath(t *testing.T) {
	n := testNode{address: deadAddress(t)}
	dir := t.TempDir()
	for line, want := range map[string]string{
		"import DIR/none":      "there is no file or directory DIR/none",
		"restore DIR/none":     "there is no file or directory DIR/none",
		"put k -f DIR/none":    "there is no file or directory DIR/none",
		"backup DIR/none/file": "there is no file or directory DIR/none",
		"put k -f DIR":         "cannot read DIR: is a directory",
	} {
		if got := n.run(t, "", strings.Fields(strings.ReplaceAll(line, "DIR", dir))...); !strings.Contains(got.stderr, strings.ReplaceAll(want, "DIR", dir)) {
			t.Errorf("dht %s: got %q, want %q", line, got.stderr, want)
		}
	}
}

func TestNodeErrorsOmitKindPrefix(t *testing.T) {
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := os.WriteFile(tokens, []byte("anybody - membership\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	n := startNode(t, nil, "--name", "peer1", "--tokens", tokens)
	for line, want := range map[string]string{
		"get k":         "dht: this cluster requires a token. Set DHT_TOKEN to one with the permission read:k\n",
		"forget peer1":  "dht: peer1 is up",
		"forget nobody": `dht: no peer is named "nobody"`,
	} {
		if got := n.run(t, "", splitArgs(line)...); got.status != exitError || !strings.HasPrefix(got.stderr, want) {
			t.Errorf("dht %s: got exit status %d, %q, want %q", line, got.status, got.stderr, want)
		}
	}
}

func TestAdviceWhereAnyTokenWillDo(t *testing.T) {
	got := describeRequestError(&client.Error{Status: http.StatusUnauthorized, Detail: "send a token: this needs a token"})
	if want := "this cluster requires a token. Set DHT_TOKEN"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

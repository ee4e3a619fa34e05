package main

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/cmd/dht/term"
)

// A value or a node's response may contain terminal control sequences.
func TestTerminalEscapesControlSequences(t *testing.T) {
	evil := "\x1b]0;title\a\x1b[2J\rcaf\u00e9 \u00a3 \u009b31m\x7f\tb \x9b2J \u202egnp.exe \u2066\u2028 \xe2\x80 \u05d0\n"
	want := "%1B]0;title%07%1B[2J%0Dcaf\u00e9 \u00a3 %C2%9B31m%7F\tb %9B2J %E2%80%AEgnp.exe %E2%81%A6%E2%80%A8 %E2%80 \u05d0\n"
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, evil, "put", "k").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "get", "k").Expect(t, "get into a file", cli.ExitOK, evil)
	var shown bytes.Buffer
	p := &cli.Program{Commands: dht, Stdout: &term.Writer{To: &shown}, Stderr: &shown, LookupEnv: clitest.FakeEnv([]string{"DHT_ADDR=" + n.Address})}
	if status := p.Run(t.Context(), []string{"get", "k"}); status != cli.ExitOK || shown.String() != want {
		t.Errorf("get: got exit status %d and %q, want %q", status, &shown, want)
	}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, evil, 400) }))
	defer server.Close()
	got := dht.Run(t, "", []string{"DHT_ADDR=" + server.Listener.Addr().String()}, "get", "k")
	if strings.ContainsAny(got.Stderr, "\x1b\a\r") || !strings.Contains(got.Stderr, "%1B]0;title") {
		t.Errorf("an error of a node: got %q", got.Stderr)
	}

	// A character may be split across writes.
	shown.Reset()
	terminal := &term.Writer{To: &shown}
	for _, c := range []byte(evil) {
		if n, err := terminal.Write([]byte{c}); n != 1 || err != nil {
			t.Fatal(n, err)
		}
	}
	if shown.String() != want {
		t.Errorf("byte by byte: got %q, want %q", &shown, want)
	}
}

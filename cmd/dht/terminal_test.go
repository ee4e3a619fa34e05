package main

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// A value or a node's response may contain terminal control sequences.
func TestTerminalEscapesControlSequences(t *testing.T) {
	evil := "\x1b]0;title\a\x1b[2J\rcaf\u00e9 \u00a3 \u009b31m\x7f\tb \x9b2J \u202egnp.exe \u2066\u2028 \xe2\x80 \u05d0\n"
	want := "%1B]0;title%07%1B[2J%0Dcaf\u00e9 \u00a3 %C2%9B31m%7F\tb %9B2J %E2%80%AEgnp.exe %E2%81%A6%E2%80%A8 %E2%80 \u05d0\n"
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, evil, "put", "k").expect(t, "put", exitOK, "")
	n.run(t, "", "get", "k").expect(t, "get into a file", exitOK, evil)
	var shown bytes.Buffer
	p := &program{stdout: &terminalWriter{to: &shown}, stderr: &shown, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + n.address})}
	if status := p.run(t.Context(), []string{"get", "k"}); status != exitOK || shown.String() != want {
		t.Errorf("get: got exit status %d and %q, want %q", status, &shown, want)
	}

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, evil, 400) }))
	defer server.Close()
	got := runCLI(t, "", []string{"DHT_ADDR=" + server.Listener.Addr().String()}, "get", "k")
	if strings.ContainsAny(got.stderr, "\x1b\a\r") || !strings.Contains(got.stderr, "%1B]0;title") {
		t.Errorf("an error of a node: got %q", got.stderr)
	}

	// A character may be split across writes.
	shown.Reset()
	terminal := &terminalWriter{to: &shown}
	for _, c := range []byte(evil) {
		if n, err := terminal.Write([]byte{c}); n != 1 || err != nil {
			t.Fatal(n, err)
		}
	}
	if shown.String() != want {
		t.Errorf("byte by byte: got %q, want %q", &shown, want)
	}
}

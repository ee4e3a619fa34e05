package main

import (
	"io"
	"strings"
	"testing"
)

func TestAddUpdatesCounterWithinBounds(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, c := range []struct {
		line   string
		status int
		stdout string
	}{
		{"add hits", exitOK, "1\n"},
		{"add hits 41", exitOK, "42\n"},
		{"add hits -2", exitOK, "40\n"},
		{"add --min -5 hits -40 --max 100", exitOK, "0\n"},
		{"add hits -6 --min -5", exitConditionFailed, ""},
		{"incr hits 101 --max 100", exitConditionFailed, ""},
		{"get hits", exitOK, "0"},
		{"add limit --ttl 60s", exitOK, "1\n"},
		{"add -- -5 -1", exitOK, "-1\n"},
		{"add -5 -1", exitUsage, ""}, // a key that starts with '-' must follow "--"
		{"add --min -2", exitUsage, ""},
		{"add hits two", exitUsage, ""},
		{"put word two", exitOK, ""},
		{"add word", exitError, ""},
	} {
		n.run(t, "", splitArgs(c.line)...).expect(t, "dht "+c.line, c.status, c.stdout)
	}
	if got := n.run(t, "", "add", "hits", "101", "--max", "100").stderr; !strings.Contains(got, "the counter stays 0") {
		t.Errorf("beyond the limit: got %q", got)
	}
}

// After status 1 without a word about the sum, a script would add again.
func TestAddNamesSumThatItCannotPrint(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	reader, closed := io.Pipe()
	reader.Close()
	var stderr strings.Builder
	p := &program{stdout: closed, stderr: &stderr, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + n.address})}
	if status := p.run(t.Context(), []string{"add", "k", "5"}); status != exitError || !strings.Contains(stderr.String(), "the counter is now 5") {
		t.Errorf("got exit status %d and %q", status, &stderr)
	}
}

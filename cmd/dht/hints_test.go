package main

import (
	"strings"
	"testing"
)

// Users of Redis or a shell expect a star to be a wildcard.
func TestHintForGlobPattern(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "users:7", "Ada").expect(t, "put", exitOK, "")
	for line, want := range map[string]string{
		"keys users:*": `dht keys users:`, "keys *": "dht keys\n", "export users:*": `dht export users:`, "get users:*": `dht get -r users:`,
		"get -r users:*": `dht get -r users:`, "del users:*": `dht del -r users:`, "rm *": "dht del --all\n",
	} {
		if got := n.run(t, "", splitArgs(line)...); got.stdout != "" || !strings.Contains(got.stderr, "Type: "+want) {
			t.Errorf("dht %s: got %+v, want %s", line, got, want)
		}
	}
	n.run(t, "", "put", "users:*", "a key").expect(t, "put", exitOK, "")
	if got := n.run(t, "", "keys", "users:*"); got.stdout != "users:*\n" || got.stderr != "" {
		t.Errorf("a key with a star: got %+v", got)
	}
}

// People paste the command lines that messages suggest.
func TestHintQuotesSuggestedCommand(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for key, want := range map[string]string{"$(id)/*": `dht get -r '$(id)/'`, "--all*": "dht get -r -- --all", "users/*": "dht get -r users/"} {
		if got := n.run(t, "", "get", "--", key); !strings.HasSuffix(got.stderr, want+"\n") {
			t.Errorf("%s: got %q, want the advice %s", key, got.stderr, want)
		}
	}
}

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
		"keys users:*": `dht keys --prefix users:`, "keys *": "dht keys\n", "export users:*": `dht export --prefix users:`, "get users:*": `dht get --prefix users:`,
		"get -r users:*": `dht get --prefix users:`, "del users:*": `dht del --prefix users:`, "rm *": "dht del --all\n",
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
	for key, want := range map[string]string{"$(id)/*": `dht get --prefix '$(id)/'`, "--all*": "dht get --prefix --all", "users/*": "dht get --prefix users/"} {
		if got := n.run(t, "", "get", "--", key); !strings.HasSuffix(got.stderr, want+"\n") {
			t.Errorf("%s: got %q, want the advice %s", key, got.stderr, want)
		}
	}
}

func TestHintForFolderAsKey(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	n.run(t, "", "put", "users/7", "Ada").expect(t, "put", exitOK, "")
	for line, want := range map[string]string{
		"get users/": "dht get --prefix users/\n", "del users/": "dht del --prefix users/\n", "del --strict jobs:": "dht del --prefix jobs:\n",
	} {
		if got := n.run(t, "", splitArgs(line)...); !strings.HasSuffix(got.stderr, want) {
			t.Errorf("dht %s: got %+v, want %s", line, got, want)
		}
	}
	for _, key := range []string{"users/", "users", "empty/"} {
		n.runUntil(t, "type: dht watch --prefix "+key+"\n", "watch", key)
	}
	if shown := n.runUntil(t, "put\tusers/7\tAda\n", "watch", "users/7"); strings.Contains(shown, "--prefix") {
		t.Errorf("a watch of a key with a value: got %q", shown)
	}
}

func TestHintForDashes(t *testing.T) {
	for line, want := range map[string]string{
		"get -k": "dht get -- KEY...\n", "lock k ls -l": "dht lock KEY -- COMMAND [ARG...]\n",
		"lock k --ttl 0 -- ls": "", "del --prefix ''": "", "import - --format xml": "",
	} {
		got := runCLI(t, "", []string{"DHT_ADDR=" + deadAddress(t)}, splitArgs(line)...)
		if _, hint, _ := strings.Cut(got.stderr, "after '--': "); !strings.HasPrefix(hint, want) || want == "" && hint != "" {
			t.Errorf("dht %s: got %q, want the hint %q", line, got.stderr, want)
		}
	}
}

package main

import (
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

// Users of Redis or a shell expect a star to be a wildcard.
func TestHintForGlobPattern(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "users:7", "Ada").Expect(t, "put", cli.ExitOK, "")
	for line, want := range map[string]string{
		"keys users:*": `dht keys --prefix users:`, "keys *": "dht keys\n", "export users:*": `dht export --prefix users:`, "get users:*": `dht get --prefix users:`,
		"get -r users:*": `dht get --prefix users:`, "del users:*": `dht del --prefix users:`, "rm *": "dht del --all\n",
	} {
		if got := n.Run(t, "", clitest.SplitArgs(line)...); got.Stdout != "" || !strings.Contains(got.Stderr, "Type: "+want) {
			t.Errorf("dht %s: got %+v, want %s", line, got, want)
		}
	}
	n.Run(t, "", "put", "users:*", "a key").Expect(t, "put", cli.ExitOK, "")
	if got := n.Run(t, "", "keys", "users:*"); got.Stdout != "users:*\n" || got.Stderr != "" {
		t.Errorf("a key with a star: got %+v", got)
	}
}

// People paste the command lines that messages suggest.
func TestHintQuotesSuggestedCommand(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for key, want := range map[string]string{"$(id)/*": `dht get --prefix '$(id)/'`, "--all*": "dht get --prefix --all", "users/*": "dht get --prefix users/"} {
		if got := n.Run(t, "", "get", "--", key); !strings.HasSuffix(got.Stderr, want+"\n") {
			t.Errorf("%s: got %q, want the advice %s", key, got.Stderr, want)
		}
	}
}

func TestHintForFolderAsKey(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "users/7", "Ada").Expect(t, "put", cli.ExitOK, "")
	for line, want := range map[string]string{
		"get users/": "dht get --prefix users/\n", "del users/": "dht del --prefix users/\n", "del --strict jobs:": "dht del --prefix jobs:\n",
	} {
		if got := n.Run(t, "", clitest.SplitArgs(line)...); !strings.HasSuffix(got.Stderr, want) {
			t.Errorf("dht %s: got %+v, want %s", line, got, want)
		}
	}
	for _, key := range []string{"users/", "users", "empty/"} {
		n.RunUntil(t, "type: dht watch --prefix "+key+"\n", "watch", key)
	}
	if shown := n.RunUntil(t, "put\tusers/7\tAda\n", "watch", "users/7"); strings.Contains(shown, "--prefix") {
		t.Errorf("a watch of a key with a value: got %q", shown)
	}
}

func TestHintForDashes(t *testing.T) {
	for line, want := range map[string]string{
		"get -k": "dht get -- KEY...\n", "lock k ls -l": "dht lock KEY -- COMMAND [ARG...]\n",
		"forget -5": "dht forget -- NAME\n", "join -a:localhost:1": "dht join -- HOST:PORT...\n",
		"lock k --ttl 0 -- ls": "", "del --prefix ''": "", "import - --format xml": "",
	} {
		got := dht.Run(t, "", []string{"DHT_ADDR=" + clitest.DeadAddress(t)}, clitest.SplitArgs(line)...)
		if _, hint, _ := strings.Cut(got.Stderr, "after '--': "); !strings.HasPrefix(hint, want) || want == "" && hint != "" {
			t.Errorf("dht %s: got %q, want the hint %q", line, got.Stderr, want)
		}
	}
}

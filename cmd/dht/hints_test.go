package main

import (
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

// Users of Redis or a shell expect a star to be a wildcard.
func TestGlobPatternGetsHintWithEquivalentCommand(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "users:7", "Ada").Expect(t, "put", cli.ExitOK, "")
	for line, want := range map[string]string{
		"keys users:*": `dht keys --prefix users:`, "keys *": "dht keys\n", "export users:*": `dht export --prefix users:`, "get users:*": `dht get --prefix users:`,
		"get -r users:*": `dht get --prefix users:`, "del users:*": `dht del --prefix users:`, "rm *": "dht del --all\n",
	} {
		got := n.Run(t, "", clitest.SplitArgs(line)...)
		printed := strings.TrimSuffix(got.Stdout, `{"status":500,"detail":"the export has failed"}`+"\n")
		if printed != "" || !strings.Contains(got.Stderr, "by prefix, run: "+want) {
			t.Errorf("dht %s: got %+v, want %s", line, got, want)
		}
	}
	n.Run(t, "", "put", "users:*", "a key").Expect(t, "put", cli.ExitOK, "")
	if got := n.Run(t, "", "keys", "users:*"); got.Stdout != "users:*\n" || got.Stderr != "" {
		t.Errorf("a key with a star: got %+v", got)
	}
}

func TestPrefixWithStarThatMatchesNothingIsAnError(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	n.Run(t, "", "put", "users/7", "Ada").Expect(t, "put", cli.ExitOK, "")
	for _, command := range []string{"keys", "get", "count", "du", "del --yes"} {
		n.Run(t, "", strings.Fields(command+" --prefix users/*")...).Expect(t, "dht "+command, cli.ExitError, "")
		if got := n.Run(t, "", strings.Fields(command+" --prefix orders/")...); got.Status != cli.ExitOK {
			t.Errorf("dht %s of an unused prefix: got %+v, want success", command, got)
		}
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

func TestFolderGivenAsKeyGetsHintToUsePrefixFlag(t *testing.T) {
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
		n.RunUntil(t, "run: dht watch --prefix "+key+"\n", "watch", key)
	}
	if shown := n.RunUntil(t, "put\tusers/7\tAda\n", "watch", "users/7"); strings.Contains(shown, "--prefix") {
		t.Errorf("a watch of a key with a value: got %q", shown)
	}
}

func TestArgumentParsedAsFlagGetsHintToUseDoubleDash(t *testing.T) {
	for line, want := range map[string]string{
		"get -k": "dht get -- KEY...\n", "lock k ls -l": "dht lock KEY -- COMMAND [ARG...]\n",
		"forget -5": "dht forget -- NAME\n", "join -a:localhost:1": "dht join -- HOST:PORT...\n",
		"lock k --ttl 0 -- ls": "", "del --prefix ''": "", "import - --format xml": "",
	} {
		got := dht.Run(t, "", []string{"DHT_ADDR=" + harness.DeadAddress(t)}, clitest.SplitArgs(line)...)
		if _, hint, _ := strings.Cut(got.Stderr, "after '--': "); !strings.HasPrefix(hint, want) || want == "" && hint != "" {
			t.Errorf("dht %s: got %q, want the hint %q", line, got.Stderr, want)
		}
	}
}

// Running a suggested command must not lose data, atomicity or a TTL.
func TestAdviceIsSafeToFollow(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	t.Chdir(t.TempDir())
	n.Run(t, "", "put", "report", "data").Expect(t, "put", cli.ExitOK, "")
	n.Run(t, "", "backup", "file")

	for _, c := range []struct{ line, says, never string }{
		{"repl", "no interactive mode", "dht del"},
		{"deploy", "no command", "do you mean"},
		{"reset", "no command", "do you mean"},
		{"del --ttl", "no flag", "--all"},
		{"del *.tmp", "filter the output", "--all"},
		{"del users:*:tmp", "filter the output", "dht del"},
		{"del users:* --addr " + n.Address, "--prefix users: --addr " + n.Address, "--yes"},
		{"del users/ --addr " + n.Address, "--prefix users/ --addr " + n.Address, "--yes"},
		{"restore file --prefix users:* --dry-run", "--prefix users: --dry-run", "--yes"},
		{"lock report --timeout 10ms -- true", "another KEY", "dht del"},
		{"set k v EX 3600", "--ttl 3600s", "30s"},
		{"set k v nx px 90000", "--if-absent --ttl 90000ms", "30s"},
		{"set k v XX KEEPTTL", `"ttl":"keep"`, "--if-present"},
		{"set k v NX EXAT 1900000000", "no flag", "--if-absent"},
		{"expire k 60 NX", "no flag", "--if-absent"},
		{"setex k 3600 v", "--ttl SECONDS", "30s"},
		{"pexpire k 90000", "ms", "30s"},
		{"getdel k", "--if-version", "dht del KEY\n"},
		{"mget a b", "dht atomic", "dht get KEY KEY\n"},
		{"snapshot", "dht backup FILE", "--consistent"},
		{"config partitions 64", "stop the clients", "dht export"},
		{"status --addr " + harness.DeadAddress(t), "dht serve --data-dir", "dht serve\n"},
	} {
		got := n.Run(t, "", clitest.SplitArgs(c.line)...).Stderr
		if !strings.Contains(got, c.says) || strings.Contains(got, c.never) {
			t.Errorf("dht %s: got %q, want %q and not %q", c.line, got, c.says, c.never)
		}
	}
}

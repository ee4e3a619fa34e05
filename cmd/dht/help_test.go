package main

import (
	"regexp"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/tests/harness"
)

func TestHelpFitsTerminalWidth(t *testing.T) {
	n := dht.At(harness.DeadAddress(t))
	for _, line := range []string{"", "serve", "get", "lock", "token", "raft recover", "forget", "verify", "config", "leave"} {
		got := n.RunOnTerminal(t, "", append(strings.Fields(line), "--help")...)
		for text := range strings.Lines(got.Stdout) {
			if len(text) > 80 && !strings.Contains(text, "  dht ") { // examples are not wrapped
				t.Errorf("dht %s --help: %d columns: %s", line, len(text), text)
			}
		}
		if got.Status != cli.ExitOK || got.Stdout == "" {
			t.Errorf("dht %s --help: got %+v", line, got)
		}
	}
}

func TestHelpSearchesByWord(t *testing.T) {
	n := dht.At(harness.DeadAddress(t))
	if got := n.Run(t, "", "help", "locks"); got.Status != cli.ExitOK || !strings.Contains(got.Stdout, "dht lock ") {
		t.Errorf("dht help locks: got %+v", got)
	}
	n.Run(t, "", "help", "put").Expect(t, "dht help put", cli.ExitOK, n.Run(t, "", "put", "--help").Stdout)
	if got := n.Run(t, "", "help", "nothing of that"); got.Status != cli.ExitUsage {
		t.Errorf("a word that is nowhere: got %+v", got)
	}
}

func TestHelpAndCompletionOfServeHaveEveryDocumentedFlag(t *testing.T) {
	help := dht.Run(t, "", nil, "serve", "--help").Stdout
	completions := dht.Run(t, "", nil, "__complete", "serve", "--").Stdout
	for _, row := range referenceRows(t, "docs/reference/configuration.md", "--") {
		flag := codeSpans(row[0])[0]
		inHelp := regexp.MustCompile(`(?m)^  (-., |    )` + flag + " ").MatchString(help)
		completes := strings.Contains(completions, flag+"\t")
		if want := flag != "--secret"; inHelp != want || completes != want { // a secret on the command line shows in ps
			t.Errorf("%s: in the help: %t, completed: %t, want %t", flag, inHelp, completes, want)
		}
	}
}

func TestHelpOfServeShowsShortFormsAndDefaults(t *testing.T) {
	help := dht.Run(t, "", nil, "serve", "--help").Stdout
	for line := range strings.SplitSeq(help, "\n") {
		if len(line) > 100 {
			t.Errorf("%d characters, want at most 100: %s", len(line), line)
		}
	}
	for _, words := range []string{"Exit status: 0 success", "DHT_DATA_DIR for --data-dir", "-n, --name NAME", "-k, --host HOST", "-p, --port PORT",
		"(default localhost)", "(default 9876)", "(default 5m)"} {
		if !strings.Contains(help, words) {
			t.Errorf("no %q in\n%s", words, help)
		}
	}
}

func TestHelpNamesFlagsAndExitStatuses(t *testing.T) {
	for line, words := range map[string]string{
		"":             "serve       Run a node",
		"serve":        "--insecure",
		"get":          "DHT_ADDR, DHT_TIMEOUT",
		"put":          "--if-version VERSION",
		"token":        "read:PREFIX",
		"raft":         "recover",
		"raft recover": "--yes",
		"bench":        "(default 10000, or fewer to stay within 256MiB)",
		"version":      "dht version",
	} {
		got := dht.Run(t, "", nil, append(strings.Fields(line), "--help")...)
		if got.Status != cli.ExitOK || !strings.Contains(got.Stdout, words) || !strings.Contains(strings.Join(strings.Fields(got.Stdout), " "), cli.ExitHelp) {
			t.Errorf("dht %s --help: got exit status %d, no %q or no exit statuses in\n%s", line, got.Status, words, got.Stdout)
		}
	}

	for _, line := range []string{"backup", "verify", "lock"} { // they outlast a single request
		if got := dht.Run(t, "", nil, line, "--help"); strings.Contains(got.Stdout, "DHT_TIMEOUT") {
			t.Errorf("dht %s --help names DHT_TIMEOUT", line)
		}
		got := dht.Run(t, "", []string{"DHT_TIMEOUT=soon", "DHT_ADDR=a:b"}, line, "x", "--", "true")
		if strings.Contains(got.Stderr, "DHT_TIMEOUT") {
			t.Errorf("dht %s heeds DHT_TIMEOUT: %s", line, got.Stderr)
		}
	}

	for _, line := range []string{"version", "--version"} {
		if got := dht.Run(t, "", nil, line); got.Status != cli.ExitOK || got.Stdout != "dht "+cli.Version()+"\n" {
			t.Errorf("dht %s: got %+v", line, got)
		}
	}
}

func TestHelpWarnsAboutStepsThatCanLoseWrites(t *testing.T) {
	for line, warnings := range map[string][]string{
		"raft recover": {"dht status on the other nodes", "Do not join a fenced node", `"Partition maps diverged"`},
		"forget":       {"Keep the node's data directory"},
		"join":         {"copy its data directory, even if you have backups"},
		"leave":        {"Keep its data directory"},
		"restore":      {"back up the cluster", "--dry-run first"},
		"add":          {"new ID for each write", "$(openssl rand"},
	} {
		help := dht.Run(t, "", nil, append(strings.Fields(line), "--help")...).Stdout
		unwrapped := strings.Join(strings.Fields(help), " ")
		for _, want := range warnings {
			if !strings.Contains(unwrapped, want) {
				t.Errorf("dht %s --help does not contain %q", line, want)
			}
		}
	}
}

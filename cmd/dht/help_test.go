package main

import (
	"strings"
	"testing"
)

func TestHelpFitsTerminalWidth(t *testing.T) {
	n := testNode{address: deadAddress(t)}
	for _, line := range []string{"", "serve", "get", "lock", "token", "raft recover", "forget", "verify", "config", "leave"} {
		got := n.runOnTerminal(t, "", append(strings.Fields(line), "--help")...)
		for text := range strings.Lines(got.stdout) {
			if len(text) > 80 && !strings.Contains(text, "  dht ") && !strings.HasPrefix(text, "Node to talk to") { // examples are not wrapped
				t.Errorf("dht %s --help: %d columns: %s", line, len(text), text)
			}
		}
		if got.status != exitOK || got.stdout == "" {
			t.Errorf("dht %s --help: got %+v", line, got)
		}
	}
}

func TestHelpSearchesByWord(t *testing.T) {
	n := testNode{address: deadAddress(t)}
	if got := n.run(t, "", "help", "locks"); got.status != exitOK || !strings.Contains(got.stdout, "dht lock ") {
		t.Errorf("dht help locks: got %+v", got)
	}
	n.run(t, "", "help", "put").expect(t, "dht help put", exitOK, n.run(t, "", "put", "--help").stdout)
	if got := n.run(t, "", "help", "nothing of that"); got.status != exitUsage {
		t.Errorf("a word that is nowhere: got %+v", got)
	}
}

func TestHelpOfServeFitsOneScreen(t *testing.T) {
	help := runCLI(t, "", nil, "serve", "--help").stdout
	lines := strings.Split(strings.TrimSpace(help), "\n")
	if len(lines) > 50 {
		t.Errorf("%d lines, want at most 50", len(lines))
	}
	for _, line := range lines {
		if len(line) > 100 {
			t.Errorf("%d characters, want at most 100: %s", len(line), line)
		}
	}
	for _, words := range []string{"Exit status: 0 success", "--data-dir as", "-n, --name NAME", "-k, --host HOST", "-p, --port PORT",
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
		"bench":        "(default 10000, or as many as make 256MiB)",
		"version":      "dht version",
	} {
		got := runCLI(t, "", nil, append(strings.Fields(line), "--help")...)
		if got.status != exitOK || !strings.Contains(got.stdout, words) || !strings.Contains(strings.Join(strings.Fields(got.stdout), " "), exitHelp) {
			t.Errorf("dht %s --help: got exit status %d, no %q or no exit statuses in\n%s", line, got.status, words, got.stdout)
		}
	}
	for _, line := range []string{"backup", "verify", "lock"} { // they outlast a single request
		if got := runCLI(t, "", nil, line, "--help"); strings.Contains(got.stdout, "DHT_TIMEOUT") {
			t.Errorf("dht %s --help names DHT_TIMEOUT", line)
		}
		got := runCLI(t, "", []string{"DHT_TIMEOUT=soon", "DHT_ADDR=a:b"}, line, "x", "--", "true")
		if strings.Contains(got.stderr, "DHT_TIMEOUT") {
			t.Errorf("dht %s heeds DHT_TIMEOUT: %s", line, got.stderr)
		}
	}
	for _, line := range []string{"version", "--version"} {
		if got := runCLI(t, "", nil, line); got.status != exitOK || got.stdout != "dht "+version()+"\n" {
			t.Errorf("dht %s: got %+v", line, got)
		}
	}
}

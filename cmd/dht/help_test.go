package main

import (
	"strings"
	"testing"
)

func TestHelpFitsTheTerminal(t *testing.T) {
	n := served{address: "localhost:1"}
	for _, line := range []string{"", "serve", "get", "lock", "token", "raft recover", "forget", "verify", "config", "leave"} {
		got := n.typed(t, "", append(strings.Fields(line), "--help")...)
		for text := range strings.Lines(got.stdout) {
			if len(text) > 80 && !strings.Contains(text, "  dht ") && !strings.HasPrefix(text, "Node to talk to") { // a line to copy stays whole
				t.Errorf("dht %s --help: %d columns: %s", line, len(text), text)
			}
		}
		if got.status != exitOK || got.stdout == "" {
			t.Errorf("dht %s --help: got %+v", line, got)
		}
	}
}

func TestHelpIsFoundByAWord(t *testing.T) {
	n := served{address: "localhost:1"}
	if got := n.at(t, "", "help", "locks"); got.status != exitOK || !strings.Contains(got.stdout, "dht lock ") {
		t.Errorf("dht help locks: got %+v", got)
	}
	n.at(t, "", "help", "put").expect(t, "dht help put", exitOK, n.at(t, "", "put", "--help").stdout)
	if got := n.at(t, "", "help", "nothing of that"); got.status != exitUsage {
		t.Errorf("a word that is nowhere: got %+v", got)
	}
}

func TestAShellCompletesKeysAndPeers(t *testing.T) {
	n := serve(t, nil, "--name", "peer1")
	for _, key := range []string{"users/7", "users/8", "user", "other"} {
		n.at(t, "", "put", key, "v").expect(t, "put", exitOK, "")
	}
	for line, want := range map[string]string{
		"get u": "user users/ :6", "del users/7 users/": "users/7 users/8 :4", "put o": "other :4", "put other ": ":4", "forget ": "peer1 :4",
		"keys users/": "users/7 users/8 :4", "get k -o ": "text json :4", "leave --cancel ": "peer1 :4",
		"config ": "replicas missing partitions cluster :4", "config missing ": "200 404 :4", "config missing 404 ": ":4",
	} {
		args := strings.Split("__complete "+line, " ")
		if got := strings.Join(strings.Fields(n.at(t, "", args...).stdout), " "); got != want {
			t.Errorf("dht %s: got %q, want %q", line, got, want)
		}
	}
}

func TestTheManualHasAllCommands(t *testing.T) {
	n := served{address: "localhost:1"}
	got := n.at(t, "", "manual")
	for _, want := range []string{".TH DHT 1", ".SH DHT GET", ".SH DHT RAFT RECOVER", `\-\-if\-version VERSION`, ".SH EXIT STATUS",
		".SH DHT CONFIG", `\-\-cancel`, `\-\-weight N`} {
		if got.status != exitOK || !strings.Contains(got.stdout, want) {
			t.Errorf("dht manual: exit status %d, no %q in %.2000s", got.status, want, got.stdout)
		}
	}
}

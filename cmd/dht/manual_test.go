package main

import (
	"strings"
	"testing"
)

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

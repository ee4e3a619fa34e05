package main

import (
	"strings"
	"testing"
)

func TestManualHasAllCommands(t *testing.T) {
	n := testNode{address: "localhost:1"}
	got := n.run(t, "", "manual")
	for _, want := range []string{".TH DHT 1", ".SH DHT GET", ".SH DHT RAFT RECOVER", `\-\-if\-version VERSION`, ".SH EXIT STATUS",
		".SH DHT CONFIG", `\-\-cancel`, `\-\-weight N`} {
		if got.status != exitOK || !strings.Contains(got.stdout, want) {
			t.Errorf("dht manual: exit status %d, no %q in %.2000s", got.status, want, got.stdout)
		}
	}
}

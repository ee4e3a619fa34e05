package main

import (
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/tests/harness"
)

func TestManualHasAllCommands(t *testing.T) {
	n := dht.At(harness.DeadAddress(t))
	got := n.Run(t, "", "manual")
	for _, want := range []string{".TH DHT 1", ".SH DHT GET", ".SH DHT RAFT RECOVER", `\-\-if\-version VERSION`, ".SH EXIT STATUS",
		".SH DHT CONFIG", `\-\-cancel`, `\-\-weight N`} {
		if got.Status != cli.ExitOK || !strings.Contains(got.Stdout, want) {
			t.Errorf("dht manual: exit status %d, no %q in %.2000s", got.Status, want, got.Stdout)
		}
	}
}

package main

import (
	"strings"
	"testing"
)

func TestExitStatuses(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	for _, step := range []struct {
		line   string
		status int
	}{
		{"get k", exitNotFound},
		{"del k", exitOK},
		{"del k --strict", exitNotFound},
		{"put k v --if-present", exitConditionFailed},
		{"put k v --if-version 1", exitConditionFailed},
		{"put k v --if-absent", exitOK},
		{"put k v --if-absent", exitConditionFailed},
		{"get k", exitOK},
		{"del k --if-version 1", exitConditionFailed},
		{"del k --strict --if-present", exitOK},
		{"get k", exitNotFound},
		{"put " + strings.Repeat("k", 5000) + " v", exitError},
		{"get k --addr localhost:1", exitError},
		{"put k v --addr localhost:1", exitError},
	} {
		if got := n.run(t, "", splitArgs(step.line)...); got.status != step.status {
			t.Fatalf("dht %.50s: got exit status %d (%s), want %d", step.line, got.status, got.stderr, step.status)
		}
	}
	if got := n.run(t, "", "status", "--addr", "localhost:1"); !strings.Contains(got.stderr, "dht serve") {
		t.Errorf("dht status where no node runs: got %q, want how to start one", got.stderr)
	}
}

package main

import (
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

var dht = clitest.CLI(commands)

func TestExitStatuses(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	for _, step := range []struct {
		line   string
		status int
	}{
		{"get k", cli.ExitNotFound},
		{"del k", cli.ExitOK},
		{"del k --strict", cli.ExitNotFound},
		{"put k v --if-present", cli.ExitConditionFailed},
		{"put k v --if-version 1", cli.ExitConditionFailed},
		{"put k v --if-absent", cli.ExitOK},
		{"put k v --if-absent", cli.ExitConditionFailed},
		{"get k", cli.ExitOK},
		{"del k --if-version 1", cli.ExitConditionFailed},
		{"del k --strict --if-present", cli.ExitOK},
		{"get k", cli.ExitNotFound},
		{"put " + strings.Repeat("k", 5000) + " v", cli.ExitError},
		{"get k --addr " + harness.DeadAddress(t), cli.ExitError},
		{"put k v --addr " + harness.DeadAddress(t), cli.ExitError},
	} {
		if got := n.Run(t, "", clitest.SplitArgs(step.line)...); got.Status != step.status {
			t.Fatalf("dht %.50s: got exit status %d (%s), want %d", step.line, got.Status, got.Stderr, step.status)
		}
	}

	if got := n.Run(t, "", "status", "--addr", harness.DeadAddress(t)); !strings.Contains(got.Stderr, "dht serve") {
		t.Errorf("dht status where no node runs: got %q, want how to start one", got.Stderr)
	}
}

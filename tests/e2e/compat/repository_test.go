//go:build e2e

package compat_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

// incrementLevel is the feature level from which a cluster makes increments.
const incrementLevel = 7

func TestPointsAreFullUntilAllNodesAreUpgraded(t *testing.T) {
	old := buildRelease(t, incrementLevel-1)
	t.Parallel()
	nodes := harness.ClusterOf(t, 2, harness.Spec{Durable: true, Program: old, Args: []string{"--partitions", "16"}})
	dir := harness.Dir(t, "repository")
	backUp := func(words ...string) {
		t.Helper()
		harness.ExpectExit(t, harness.RunCLI(t, nodes[0], harness.ExitOK, "backup", dir), harness.ExitOK, words...)
	}
	for _, n := range nodes {
		must(t, n.Put(n.Name, "v"))
		backUp(" full: ", "this point is full, because node ", "has an older release")
		must(t, n.Stop())
		n.SetProgram("")
		n.Restart()
	}
	awaitLevel(t, incrementLevel, nodes)
	backUp(" full: 2 keys")
	must(t, nodes[0].Delete(nodes[0].Name))
	backUp(" increment: 1 key")

	restored := harness.Start(t, "restored")
	harness.RunCLI(t, restored, harness.ExitOK, "restore", "--check", dir)
	harness.RunCLI(t, restored, harness.ExitOK, "restore", dir)
	harness.ExpectOutput(t, restored, nodes[1].Name+"\n", "keys")
}

//go:build e2e

package compat_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	levelBeforeComments = 7

	commentLine = "# Ansible managed\n"
	secretLine  = "0123456789abcdef0123456789abcdef\n"
)

// startOnComment starts three nodes of an old release, which takes the comment in their file for the secret.
func startOnComment(t *testing.T, spec harness.Spec) (nodes []*harness.Node, file string) {
	file = filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(file, []byte(commentLine+secretLine), 0o600))
	spec.Args = []string{"--partitions", "16"}
	spec.Env = []string{"DHT_SECRET_FILE=" + file}
	return harness.ClusterOf(t, 3, spec), file
}

func TestCommentInSecretFileIsNoLongerASecretAfterUpgrade(t *testing.T) {
	old := buildRelease(t, levelBeforeComments)
	t.Parallel()
	nodes, _ := startOnComment(t, harness.Spec{Program: old, Durable: true})
	w := clients.StartMixedWorkload(t, nodes)

	for _, step := range []upgradeStep{{0, ""}, {1, ""}, {1, old}, {1, ""}, {2, ""}} {
		nodes[step.node].SetProgram(step.program)
		w.Restart(nodes[step.node])
	}
	nodes[0].AwaitLog("comment lines are no longer accepted as cluster secrets")

	w.Verify()
	stranger := harness.StartSpec(t, harness.Spec{Name: "stranger", Program: old, Env: []string{"DHT_SECRET=" + commentLine}})
	if stranger.Join(nodes[0].Contact()) == nil {
		t.Error("a node that has only the comment has joined")
	}
}

// Old releases treated a comment line in the secret file as a secret. An upgraded node without data cannot tell such
// peers from attackers who guessed the comment, so it must wait instead of joining or serving alone.
func TestEmptyNodeWaitsWhenClusterUsesCommentAsSecret(t *testing.T) {
	old := buildRelease(t, levelBeforeComments)
	t.Parallel()
	nodes, file := startOnComment(t, harness.Spec{Program: old})
	n := nodes[2]

	must(t, n.Stop())
	n.SetProgram("")
	n.Launch(n.Port, "--join", nodes[0].Address())
	n.AwaitLog("rejects this node: that node uses a comment")

	must(t, os.WriteFile(file, []byte(secretLine+commentLine), 0o600))
	harness.Await(t, time.Minute, "the node has rejoined", func() error {
		_, err := harness.Settled(nodes)
		return err
	})
}

//go:build e2e

package compat_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

const (
	levelBeforeComments = 7

	commentLine = "# Ansible managed\n"
	secretLine  = "0123456789abcdef0123456789abcdef\n"
)

// startWithSecretFile starts three nodes whose secret file has this text.
func startWithSecretFile(t *testing.T, spec harness.Spec, text string) []*harness.Node {
	file := filepath.Join(t.TempDir(), "secret")
	must(t, os.WriteFile(file, []byte(text), 0o600))
	spec.Args = []string{"--partitions", "16"}
	spec.Env = []string{"DHT_SECRET_FILE=" + file}
	return harness.ClusterOf(t, 3, spec)
}

// The old release takes the comment for the secret.
func TestCommentInSecretFileIsNoLongerASecretAfterUpgrade(t *testing.T) {
	old := buildRelease(t, levelBeforeComments)
	t.Parallel()
	nodes := startWithSecretFile(t, harness.Spec{Program: old, Durable: true}, commentLine+secretLine)
	pairs := harness.NumberedPairs("key", 20)
	harness.Load(t, pairs, nodes...)

	stopAll(t, nodes...)
	startUpgraded(t, nodes...)

	harness.CheckCluster(t, pairs, nodes...)
	stranger := harness.StartSpec(t, harness.Spec{Name: "stranger", Program: old, Env: []string{"DHT_SECRET=" + commentLine}})
	if err := stranger.Join(nodes[0].Contact()); err == nil || !strings.Contains(err.Error(), "secret") {
		t.Errorf("a node that has only the comment joins: got %v, want a wrong secret", err)
	}
}

// An upgraded node without data cannot tell peers that use a comment as their secret from strangers who guessed the comment.
// So it must wait instead of joining or serving alone.
func TestEmptyNodeWaitsWhenClusterUsesCommentAsSecret(t *testing.T) {
	old := buildRelease(t, levelBeforeComments)
	t.Parallel()
	nodes := startWithSecretFile(t, harness.Spec{Program: old}, commentLine+secretLine)
	n := nodes[2]

	must(t, n.Stop())
	n.SetProgram("")
	n.Launch(n.Port, "--join", nodes[0].Address())

	n.AwaitLog("rejects this node: wrong cluster secret")
	if _, err := n.Do("GET", "/readyz", nil); err == nil {
		t.Error("the node is ready")
	}
}

func TestRollingUpgradeKeepsSecretWithCommentOrByteOrderMark(t *testing.T) {
	old := harness.BuildCommit(t, lastRelease(t))
	for name, text := range map[string]string{"comment": commentLine + secretLine, "mark": "\uFEFFthe secret of this cluster\r\n"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodes := startWithSecretFile(t, harness.Spec{Program: old, Durable: true}, text)

			for i, step := range []upgradeStep{{0, ""}, {0, old}, {0, ""}, {1, ""}, {2, ""}} {
				restartAs(t, nodes[step.node], step.program)
				harness.Load(t, harness.NumberedPairs(fmt.Sprint("step", i), 20), nodes...)
			}
		})
	}
}

//go:build e2e

package deploy_test

import (
	"regexp"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
)

// These tests need no Docker. They start the binary with the environment that a container would have.

// imageEnv returns the image's variables for a node, with a new directory in place of its volume.
func imageEnv(t *testing.T) []string {
	t.Helper()
	return []string{
		harness.MatchIn(t, "deploy/Dockerfile", `ENV (container=\S+)`),
		harness.MatchIn(t, "deploy/Dockerfile", `ENV (DHT_DATA_DIR=)/data\n`) + harness.Dir(t, "volume"),
	}
}

func TestImageWarnsThatItListensOnLocalhost(t *testing.T) {
	t.Parallel()
	env := harness.MatchIn(t, "deploy/Dockerfile", `ENV (container=\S+)`)

	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Env: []string{env}})

	n.AwaitLog("published port")
}

func TestImageRunsAsTheManualSays(t *testing.T) {
	t.Parallel()
	command := harness.MatchIn(t, "docs/operations/install.md", `(?s)\ndocker run (.*?) pipelinedht\n`)
	env := imageEnv(t)
	port := harness.FreePort(t)
	for _, flag := range regexp.MustCompile(`-e (\S+)`).FindAllStringSubmatch(command, -1) {
		env = append(env, strings.ReplaceAll(flag[1], "9876", strconv.Itoa(port)))
	}

	n := harness.NewNode(t, harness.Spec{Name: "peer1", Env: env})
	n.Launch(port)
	n.AwaitReady()

	if log := n.Log(); strings.Contains(log, "published port") {
		t.Errorf("the node listens on localhost only:\n%s", log)
	}
}

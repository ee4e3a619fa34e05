package serve

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

// deprecatedArgs has the 17 flags that were removed after release 0.1.0, with the values from its help.
const deprecatedArgs = "--request-timeout 30s --rebalance-rate 20MiB --max-key 4KiB --max-join-list 64KiB --max-body-memory 256MiB " +
	"--max-answer-memory 256MiB --max-connections 4096 --max-requests 2048 --max-wait 2s --stall 5s --header-timeout 10s " +
	"--body-timeout 2m0s --answer-timeout 4m0s --idle-timeout 3m0s --max-flight 256MiB --max-flight-peer 96MiB --max-flight-partition 32MiB"

func TestDeprecatedFlagsAreAcceptedWithWarning(t *testing.T) {
	args := strings.Fields(deprecatedArgs)
	var variables []string
	for pair := range slices.Chunk(args, 2) {
		variables = append(variables, cli.EnvName(strings.TrimPrefix(pair[0], "--"))+"="+pair[1])
	}
	for name, n := range map[string]*clitest.Node{
		"flags":     dht.StartNode(t, nil, append(args, "--name", "peer1")...),
		"variables": dht.StartNode(t, variables, "--name", "peer1"),
	} {
		n.Run(t, "", "put", "k", "v").Expect(t, name+": put", cli.ExitOK, "")
		for _, f := range deprecatedFlags {
			line := fmt.Sprintf("dht: --%s (%s) has no effect any more: %s\n", f.name, cli.EnvName(f.name), f.instead)
			if got := strings.Count(n.Stderr.String(), line); got != 1 {
				t.Errorf("%s: the node says %d times %q, want once", name, got, line)
			}
		}
	}
	if n := dht.StartNode(t, nil, "--name", "peer1"); strings.Contains(n.Stderr.String(), "no effect") {
		t.Errorf("without such flags: the node says %s", n.Stderr)
	}
	if help := dht.Run(t, "", nil, "serve", "--help").Stdout; strings.Contains(help, "--max-key") {
		t.Errorf("the help has deprecated flags:\n%s", help)
	}
}

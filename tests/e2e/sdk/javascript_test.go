//go:build e2e

package sdk_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

// The script brings its own fake nodes and clocks.
func TestJavaScriptCacheSuitePasses(t *testing.T) {
	t.Parallel()
	runScript(t, packagedClients(t), nil, "cache_test.mjs")
}

// runWithEachEntry runs a script on fetch and on node:http, each with a node of its own.
func runWithEachEntry(t *testing.T, script string) {
	t.Helper()
	for name, clients := range map[string]string{"node": servedClients(t), "node_http": packagedClients(t)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runScript(t, clients, []string{"DHT_ADDR=" + harness.Start(t, "peer1", "--partitions", "4").Address()}, script)
		})
	}
}

func TestJavaScriptHookSuitePasses(t *testing.T) {
	t.Parallel()
	runWithEachEntry(t, "hook_test.mjs")
}

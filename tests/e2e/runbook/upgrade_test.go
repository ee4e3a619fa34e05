//go:build e2e

package runbook_test

import (
	"testing"

	"pipelinedht/partition"
	"pipelinedht/tests/harness"
)

// The backup service is installed from the same package as the first node, so the two are upgraded and rolled back
// together.
func TestUpgradeAndRollbackLoseNoWrites(t *testing.T) {
	const previousLevel = partition.NewestLevel - 1 // so that completing the upgrade raises the feature level
	t.Parallel()
	old := harness.BuildCommit(t, harness.Releases(t)[previousLevel-1])
	oldRecipe := map[string]string{"DHT_BOOTSTRAP_EXPECT": "peer1,peer2,peer3", "DHT_RETIRE_ON_LEAVE": "true"}
	p := startProduction(t, shape{nodes: 3, replicas: 3, program: old, tls: true, env: oldRecipe})
	install := func(program string, nodes []*node) {
		p.backup.stop()
		p.backup.program = program
		p.backup.start()
		p.roll(nodes, func(n *node) { n.program = program })
		p.awaitPoint()
	}

	install(harness.Program(), p.nodes[:2])
	p.awaitDifferences() // none, although the releases differ
	install(old, p.nodes[:2])
	install(harness.Program(), p.nodes)

	p.audit()
}

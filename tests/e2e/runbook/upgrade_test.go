//go:build e2e

package runbook_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

// The backup service shares its package with the first node, so it is upgraded and rolled back with that.
func TestUpgradeAndRollBack(t *testing.T) {
	t.Parallel()
	releases := harness.Releases(t)
	lastRelease := harness.BuildCommit(t, releases[len(releases)-1])
	p := startProduction(t, shape{nodes: 3, replicas: 3, program: lastRelease})
	install := func(program string, nodes []*node) {
		p.backup.stop()
		p.backup.program = program
		p.backup.start()
		p.roll(nodes, func(n *node) { n.program = program })
		p.awaitPoint()
	}

	install(harness.Program(), p.nodes[:2])
	install(lastRelease, p.nodes[:2])
	install(harness.Program(), p.nodes)

	p.audit()
}

//go:build e2e

package cluster_test

import (
	"slices"
	"testing"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

func TestLinearizabilityDuringJoinsAndLeaves(t *testing.T) {
	t.Parallel()
	const minMembers = 2
	nodes := harness.StartAll(t, 5)
	harness.JoinAll(t, nodes[:3])
	w := clients.StartRegisterWorkload(t, nodes[:3], slices.Clone(nodes[3:]))
	rng := harness.Rand(soak.Seed(t), 50)
	joins := soak.Size(3, 10)
	for leaves := joins; joins+leaves > 0; {
		w.AwaitTraffic()
		members, outsiders := w.Size()
		mayJoin := joins > 0 && outsiders > 0
		mayLeave := leaves > 0 && members > minMembers
		if mayJoin && (!mayLeave || rng.IntN(2) == 0) {
			w.Join()
			joins--
		} else {
			w.Leave()
			leaves--
		}
	}
	w.Verify()
}

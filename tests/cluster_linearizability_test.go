package tests

import (
	"slices"
	"testing"

	"pipelinedht/tests/harness"
)

func TestLinearizabilityDuringJoinsAndLeaves(t *testing.T) {
	t.Parallel()
	const minMembers = 2
	nodes := harness.StartAll(t, 5)
	harness.JoinAll(t, nodes[:3])
	w := startRegisterWorkload(t, nodes[:3], slices.Clone(nodes[3:]))
	joins := size(10, 3)
	for leaves := joins; joins+leaves > 0; {
		w.awaitTraffic()
		mayJoin := joins > 0 && len(w.outsiders) > 0
		mayLeave := leaves > 0 && len(w.members) > minMembers
		if mayJoin && (!mayLeave || w.rng.IntN(2) == 0) {
			w.join()
			joins--
		} else {
			w.leave()
			leaves--
		}
	}
	w.verify()
}

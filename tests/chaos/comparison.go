package chaos

import (
	"slices"

	"pipelinedht/tests/harness"
)

// compareAllTheTime is an environment setting that makes a node compare its replicas continuously. It needs a
// failpoints build.
const compareAllTheTime = "DHT_TEST_COMPARE=1s"

// checkComparison checks that the nodes' background comparison never found differing replicas, and that a final
// comparison succeeds.
func (r *run) checkComparison() {
	var members []*harness.Node
	for _, m := range r.cluster.launched {
		if slices.Contains(r.cluster.members, m) {
			members = append(members, m.Node)
		} else if err := m.CheckNoDifferenceLogged(); err != nil {
			r.violation("%v", err)
		}
	}
	if err := harness.CheckReplicasAgree(settleTimeout, members...); err != nil {
		r.violation("%v", err)
	}

	mapComparisons := 0.0
	for _, n := range members {
		pages, _ := n.Metric("dht_compared_pages_total") // an unresponsive node was already reported above
		r.Pages += int(pages)
		count, _ := n.Metric("dht_map_comparisons_total")
		mapComparisons += count
	}
	// Check only that partition maps were compared. The harness already fails the test if a node logs a divergence.
	if mapComparisons == 0 {
		r.violation("no partition maps were compared")
	}
	if r.Pages == 0 {
		r.violation("no page of keys was compared")
	}
}

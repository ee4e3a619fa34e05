package chaos

import "pipelinedht/tests/harness"

// shape describes the cluster of a run.
type shape struct {
	nodes            int
	durable          bool // with data directories
	zoned            bool // the nodes are in three zones
	zonesConfigured  bool // each node is started with its zone; in a zoned cluster without this, a fault changes it
	weighted         bool // the nodes have different weights
	partitions       int
	size             size
	lastFault        *fault   // a fault with which the run ends, if it can happen; nil: none
	proxied          bool     // the network between the nodes can fail
	startTogether    bool     // all nodes start at once, each with --join of all; else one after the other joins by request
	program          string   // a binary from harness.Build; "": the one under test
	env              []string // of every node
	failpointProgram string   // a binary with the build tag failpoints, whose clock and disk can be bad; "": there is none
	// careless: the load balancer sends clients also to nodes that are not ready. The proxy that clients ask
	// takes each answer for complete. Zones fail though the nodes do not know them.
	faultyEnv bool
	// failOnDataLoss: a fault does not wait for a partition of which a node says that only dead nodes have it.
	failOnDataLoss bool
}

// shapeOf returns the shape for a seed. Sizes, zones, storage, network and last faults take turns. So a few
// runs with consecutive seeds have all of them.
func shapeOf(seed uint64) shape {
	last, zoned, nodes := (seed+seed/3)%3, seed/2%2 == 1, []int{3, 5, 7}[seed%3]
	if zoned {
		nodes += 2
	}
	return shape{
		lastFault:       &grayFaults[last],
		nodes:           nodes,
		zoned:           zoned,
		zonesConfigured: zoned && seed/4%2 == 0,
		weighted:        !zoned && harness.Rand(seed, 3).IntN(3) == 0,
		durable:         seed%2 == 0 || last == slowDisk,
		partitions:      []int{1024, 1024, 256, 64}[harness.Rand(seed, 1).IntN(4)],
		proxied:         seed/6%3 > 0 || last == mtuBlackhole,
		startTogether:   harness.Rand(seed, 2).IntN(2) == 0,
	}
}

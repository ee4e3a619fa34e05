package chaos

import (
	"time"

	"pipelinedht/tests/harness"
)

// shape is the configuration of a test cluster.
type shape struct {
	nodes            int
	durable          bool          // the nodes have data directories
	zoned            bool          // the nodes are in three zones
	zonesConfigured  bool          // nodes start with --zone; a fault may enable this later
	farZone          time.Duration // round-trip time to the last zone, until the first Network.Heal
	weighted         bool          // the nodes have different weights
	partitions       int
	size             size
	lastFault        *fault       // injected at the end of the run if its precondition holds; may be nil
	proxied          bool         // the nodes connect through a network that can inject faults
	startTogether    bool         // bootstrap by --join; otherwise one node after another joins by request
	program          string       // a binary from harness.Build; "" for the binary under test
	otherProgram     string       // if set, every second node runs this binary instead
	flags            []string     // extra flags for every node
	credentials      *credentials // nil: no secret, token or TLS
	faultyDisks      bool         // each node runs on a disk that can inject faults
	brief            bool         // short run: skip faults that may leave a node bypassed for minutes
	env              []string     // extra environment variables for every node
	failpointProgram string       // a failpoints build for clock and pause faults; "" disables them
	// faultyEnv deliberately breaks the nodes' environment, to show that the checks notice: the load balancer ignores
	// /readyz, the clients' proxy hides truncated responses, and whole zones fail although the nodes run without
	// --zone.
	faultyEnv bool
	// failOnDataLoss aborts a fault as soon as a write reports that all in-sync replicas of its partition are down,
	// instead of retrying until the timeout.
	failOnDataLoss bool
}

// shapeOf returns the shape for a seed. Node counts, zones, storage, network and last faults rotate, so a few
// consecutive seeds cover all of them.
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

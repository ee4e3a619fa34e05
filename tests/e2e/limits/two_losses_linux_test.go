//go:build e2e

package limits_test

import (
	"fmt"
	"testing"

	"pipelinedht/tests/harness"
)

func TestWritesReturnAfterTwoOfFiveNodesDieOnSmallDisks(t *testing.T) {
	skipUnlessEveryLoss(t)
	const diskBytes = 192 << 20
	var nodes []*harness.Node
	for i := range 5 {
		// The default disk reserve would take an eighth of so small a disk.
		args := []string{"--partitions", fmt.Sprint(lossPartitions), "--disk-reserve", "12MiB"}
		nodes = append(nodes, mountSmallDisk(t).node(fmt.Sprint("peer", i+1), args...))
	}
	harness.AwaitSettled(t, harness.JoinAll(t, nodes))
	loseTwoOfFive(t, nodes, fillEvenly(t, nodes, 8000, 0.695*diskBytes))
}

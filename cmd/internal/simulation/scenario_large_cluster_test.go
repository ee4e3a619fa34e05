package simulation

import (
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestLargeCluster grows a cluster, and logs its resource usage at each size. Simulated time lets a slow machine run
// more nodes than real time would. The network is in memory, so the figures exclude the kernel's networking, which
// would roughly double the CPU time. For more nodes:
//
//	NODES=40 go test -v -run LargeCluster ./cmd/internal/simulation
func TestLargeCluster(t *testing.T) {
	maxNodes, err := strconv.Atoi(os.Getenv("NODES"))
	if err != nil {
		maxNodes = soak.Size(5, 10)
	}

	runSim(t, func(c *cluster) {
		c.partitions = 1024
		names := numbered("n", maxNodes)
		c.start(names[0])

		for size := 2; size <= maxNodes; size++ {
			joiner := names[size-1]
			c.start(joiner)
			start, cpu := time.Now(), harness.CPUTime()
			c.join(joiner, names[0])
			took, used := time.Since(start), harness.CPUTime()-cpu
			if size != maxNodes && !slices.Contains([]int{3, 10, 20, 40, 100, 200}, size) {
				continue
			}

			time.Sleep(3 * time.Second)
			cpu = harness.CPUTime()
			time.Sleep(5 * time.Second)
			idle := harness.CPUTime() - cpu

			cpu = harness.CPUTime()
			s := c.node(names[0]).Status(t.Context(), func(string) bool { return true }).(*status.Status)
			t.Logf("%d nodes: a join takes %v, %v of CPU; an idle node %.1f %% of a core; a status %v", size,
				took.Round(time.Millisecond), used.Round(time.Millisecond), 100*idle.Seconds()/5/float64(size), (harness.CPUTime() - cpu).Round(time.Millisecond))
			if s.Health != status.Healthy || slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool { return !n.Responsive }) {
				t.Errorf("%d nodes: %s, %s %q", size, s.Health, s.Summary, s.Reasons)
			}
		}
	})
}

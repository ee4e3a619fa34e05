package main

import (
	"fmt"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// growthSizes are the numbers of nodes at which measureGrowth measures.
var growthSizes = []int{3, 10, 20, 40}

// measureGrowth lets a cluster in memory grow, and prints what each size costs, as a table in Markdown. The
// nodes have no keys. They are more than the machine has cores, so CPU time says more than time.
func measureGrowth(b *bench) {
	b.printf("\n%d partitions, three copies, no keys; CPU is in %% of a core, or the time of all nodes\n\n", b.partitions)
	b.printf("| nodes | CPU of an idle node | of Raft's leader | memory | open files | a join | its CPU time | a status for a console | a feed without news |\n")
	b.printf("| --- | --- | --- | --- | --- | --- | --- | --- | --- |\n")
	var nodes []*harness.Node
	for _, size := range growthSizes {
		if size > b.maxNodes {
			break
		}
		var joins []cpuUsage
		for len(nodes) < size {
			n := harness.Start(b, fmt.Sprintf("peer%d", len(nodes)+1), b.nodeFlags()...)
			nodes = append(nodes, n)
			if len(nodes) > 1 {
				joins = append(joins, b.cpuDuring(nodes, func() { b.must(n.Join(nodes[0].Contact())) }))
			}
		}
		b.printGrowthRow(nodes, joins)
	}
}

// printGrowthRow prints one row of the table. The last of the joins have led to this size.
func (b *bench) printGrowthRow(nodes []*harness.Node, joins []cpuUsage) {
	b.Helper()
	harness.AwaitSettled(b, nodes)
	observe := func() cpuUsage {
		<-time.After(b.idleTime / 4) // until what went before has no more consequences
		return b.cpuDuring(nodes, func() { <-time.After(b.idleTime) })
	}
	idle := observe()
	leader, err := harness.Leader(nodes)
	b.must(err)
	leaderCPU, others := idle.cpu[slices.Index(nodes, leader)], float64(len(nodes)-1)

	var memory, files, seconds, cpu []float64
	for _, s := range servers(nodes...) {
		memory, files = append(memory, float64(b.residentBytes([]server{s}))/1e6), append(files, b.openFiles(s))
	}
	for _, j := range joins[max(0, len(joins)-3):] {
		seconds, cpu = append(seconds, j.seconds), append(cpu, j.aboveIdle(idle))
	}

	// Each node has an open console. A single one would cost less than the noise of idle nodes.
	const pollInterval = 2 * time.Second
	requests := 0
	status := b.cpuDuring(nodes, func() {
		for start := time.Now(); requests == 0 || time.Since(start) < b.idleTime; requests += len(nodes) {
			next := time.After(min(pollInterval, b.idleTime))
			for _, n := range nodes {
				_, err := n.Do("GET", "/dht/status", nil)
				b.must(err)
			}
			<-next
		}
	})
	stop := b.openQuietWatches(nodes)
	watched := observe()
	stop()
	b.printf("| %d | %.1f %% | %.1f %% | %.0f MB | %.0f | %.1f s | %.1f s | %.1f ms | %s |\n", len(nodes),
		100*(idle.total()-leaderCPU)/idle.seconds/others, 100*leaderCPU/idle.seconds, median(memory), median(files), median(seconds), median(cpu),
		1000*status.aboveIdle(idle)/float64(requests), formatWatchCost(100*watched.aboveIdle(idle)/watched.seconds/float64(b.watches)))
}

// formatWatchCost formats a percentage. Below a hundredth it is less than the noise of idle nodes, and may be negative.
func formatWatchCost(percent float64) string {
	if percent < 0.01 {
		return "below 0.01 %"
	}
	return fmt.Sprintf("%.2f %%", percent)
}

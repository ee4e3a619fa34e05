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
		if size > b.largest {
			break
		}
		var joins []spent
		for len(nodes) < size {
			n := harness.Start(b, fmt.Sprintf("peer%d", len(nodes)+1), b.nodeFlags()...)
			nodes = append(nodes, n)
			if len(nodes) > 1 {
				joins = append(joins, b.spend(nodes, func() { b.must(n.Join(nodes[0].Contact())) }))
			}
		}
		b.printGrown(nodes, joins)
	}
}

// printGrown prints one row of the table. The last of the joins have led to this size.
func (b *bench) printGrown(nodes []*harness.Node, joins []spent) {
	b.Helper()
	harness.AwaitSettled(b, nodes)
	watch := func() spent {
		<-time.After(b.idle / 4) // until what went before has no more consequences
		return b.spend(nodes, func() { <-time.After(b.idle) })
	}
	idle := watch()
	leader, err := harness.Leader(nodes)
	b.must(err)
	leads, others := idle.cpu[slices.Index(nodes, leader)], float64(len(nodes)-1)

	var memory, files, seconds, cpu []float64
	for _, s := range servers(nodes...) {
		memory, files = append(memory, float64(b.memory([]server{s}))/1e6), append(files, b.openFiles(s))
	}
	for _, j := range joins[max(0, len(joins)-3):] {
		seconds, cpu = append(seconds, j.seconds), append(cpu, j.beyond(idle))
	}

	// Each node has an open console. A single one would cost less than the noise of idle nodes.
	const consolePause = 2 * time.Second
	asked := 0
	status := b.spend(nodes, func() {
		for begun := time.Now(); asked == 0 || time.Since(begun) < b.idle; asked += len(nodes) {
			next := time.After(min(consolePause, b.idle))
			for _, n := range nodes {
				_, err := n.Do("GET", "/dht/status", nil)
				b.must(err)
			}
			<-next
		}
	})
	stop := b.openQuietFeeds(nodes)
	watched := watch()
	stop()
	b.printf("| %d | %.1f %% | %.1f %% | %.0f MB | %.0f | %.1f s | %.1f s | %.1f ms | %s |\n", len(nodes),
		100*(idle.total()-leads)/idle.seconds/others, 100*leads/idle.seconds, median(memory), median(files), median(seconds), median(cpu),
		1000*status.beyond(idle)/float64(asked), feedCost(100*watched.beyond(idle)/watched.seconds/float64(b.feeds)))
}

// feedCost formats a percentage. Below a hundredth it is less than the noise of idle nodes, and may be negative.
func feedCost(percent float64) string {
	if percent < 0.01 {
		return "below 0.01 %"
	}
	return fmt.Sprintf("%.2f %%", percent)
}

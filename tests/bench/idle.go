package main

import (
	"time"

	"pipelinedht/tests/harness"
)

// measureIdle prints the CPU and memory usage of idle nodes.
func measureIdle(b *bench) {
	nodes := harness.Cluster(b, 5, b.nodeFlags()...)
	harness.AwaitSettled(b, nodes)
	<-time.After(b.idleTime / 2) // let the work of the last join die down
	before := make([]time.Duration, len(nodes))
	for i, n := range nodes {
		before[i] = b.cpuTime(servers(n))
	}
	<-time.After(b.idleTime)
	b.printf("\n%d idle nodes of %d partitions, for %v\n", len(nodes), b.partitions, b.idleTime)
	for i, n := range nodes {
		used := b.cpuTime(servers(n)) - before[i]
		b.printf("%s %8.2f %% of a core %6.0f MB\n", n.Name, 100*used.Seconds()/b.idleTime.Seconds(), float64(b.residentBytes(servers(n)))/1e6)
	}
}

package main

import (
	"fmt"
	"net/http"
	"slices"

	"pipelinedht/tests/harness"
)

// measureQuietWatches prints the cost of watches that get no events, because no key with their prefix is written. It
// compares PUTs of other keys with and without the watches, and then the CPU usage of idle clusters of two sizes.
func measureQuietWatches(b *bench) {
	alone, watched := b.startPreloaded(false), b.startPreloaded(false)
	stop := b.openQuietWatches(watched)
	puts := func(name string, nodes []*harness.Node, baselines ...*row) *row {
		all := servers(nodes...)
		return &row{name: name, load: b.load(b.numberedKeys(), 0, all...), servers: all, baselines: baselines}
	}
	without := puts("PUT without watches", alone)
	b.report("three nodes, three replicas, in memory", without,
		puts(fmt.Sprintf("PUT beside %d quiet watches", b.watches), watched, without))
	stop()

	b.printf("\n%-44s%12s%12s\n", "idle nodes, CPU in % of a core", "all watches", "one watch")
	for _, count := range []int{3, b.watchNodes} {
		nodes := harness.Cluster(b, count, b.nodeFlags()...)
		harness.AwaitSettled(b, nodes)

		var costs []float64
		for range b.rounds {
			without := b.idleCPU(nodes)
			stop := b.openQuietWatches(nodes)
			costs = append(costs, b.idleCPU(nodes)-without)
			stop()
		}

		cost := median(costs)
		b.printf("%-44s%12.1f%12.3f\n", fmt.Sprintf("%d quiet watches, %d nodes", b.watches, count), cost, cost/float64(b.watches))
		for _, n := range slices.Backward(nodes) {
			n.Kill()
		}
	}
}

// openQuietWatches opens watches on all nodes, each with a prefix that matches no key. stop closes them.
func (b *bench) openQuietWatches(nodes []*harness.Node) (stop func()) {
	b.Helper()
	var open []*http.Response
	for i := range b.watches {
		n := nodes[i%len(nodes)]
		resp, err := http.Get(fmt.Sprintf("http://%s/db?watch&since=now&prefix=quiet-%d/", n.Address(), i))
		b.must(err)
		open = append(open, resp)
	}
	return func() {
		for _, resp := range open {
			resp.Body.Close()
		}
	}
}

package main

import (
	"fmt"
	"net/http"
	"slices"

	"pipelinedht/tests/harness"
)

// measureQuietWatches prints what feeds cost that have nothing to tell, because no key with their prefix is
// written. First it compares PUTs of other keys with PUTs in a cluster without feeds, then the CPU time of
// idle clusters of different sizes.
func measureQuietWatches(b *bench) {
	alone, watched := b.startPreloaded(false), b.startPreloaded(false)
	stop := b.openQuietWatches(watched)
	puts := func(name string, nodes []*harness.Node, baselines ...*row) *row {
		all := servers(nodes...)
		return &row{name: name, load: b.load(b.numberedKeys(), 0, all...), servers: all, baselines: baselines}
	}
	without := puts("PUT without feeds", alone)
	b.report("three nodes, three copies, in memory", without,
		puts(fmt.Sprintf("PUT beside %d feeds without news", b.watches), watched, without))
	stop()

	b.printf("\n%-44s%12s%12s\n", "idle nodes, CPU in % of a core", "all feeds", "one feed")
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
		b.printf("%-44s%12.1f%12.3f\n", fmt.Sprintf("%d feeds without news, %d nodes", b.watches, count), cost, cost/float64(b.watches))
		for _, n := range slices.Backward(nodes) {
			n.Kill()
		}
	}
}

// openQuietWatches opens feeds through all nodes, each of a prefix that no key has, until stop is called.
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

package main

import (
	"fmt"
	"net/http"
	"slices"

	"pipelinedht/tests/harness"
)

// measureQuietFeeds prints what feeds cost that have nothing to tell, because no key with their prefix is
// written. First it compares PUTs of other keys with PUTs in a cluster without feeds, then the CPU time of
// idle clusters of different sizes.
func measureQuietFeeds(b *bench) {
	alone, watched := b.startFull(false), b.startFull(false)
	stop := b.openQuietFeeds(watched)
	puts := func(name string, nodes []*harness.Node, against ...*line) *line {
		all := servers(nodes...)
		return &line{name: name, load: b.load(b.numbered(), 0, all...), servers: all, against: against}
	}
	without := puts("PUT without feeds", alone)
	b.report("three nodes, three copies, in memory", without,
		puts(fmt.Sprintf("PUT beside %d feeds without news", b.feeds), watched, without))
	stop()

	b.printf("\n%-44s%12s%12s\n", "idle nodes, CPU in % of a core", "all feeds", "one feed")
	for _, count := range []int{3, b.feedNodes} {
		nodes := harness.Cluster(b, count, b.nodeFlags()...)
		harness.AwaitSettled(b, nodes)
		var costs []float64
		for range b.rounds {
			without := b.idleCPU(nodes)
			stop := b.openQuietFeeds(nodes)
			costs = append(costs, b.idleCPU(nodes)-without)
			stop()
		}
		cost := median(costs)
		b.printf("%-44s%12.1f%12.3f\n", fmt.Sprintf("%d feeds without news, %d nodes", b.feeds, count), cost, cost/float64(b.feeds))
		for _, n := range slices.Backward(nodes) {
			n.Kill()
		}
	}
}

// openQuietFeeds opens feeds through all nodes, each of a prefix that no key has, until stop is called.
func (b *bench) openQuietFeeds(nodes []*harness.Node) (stop func()) {
	b.Helper()
	var open []*http.Response
	for i := range b.feeds {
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

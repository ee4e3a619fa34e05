package main

import (
	"fmt"
	"slices"

	"pipelinedht/tests/harness"
)

// pairsOfAStart is how many pairs of runs use the same processes. Two processes of one program differ by
// several per cent for as long as they run. More runs do not even that out, but new processes do.
const pairsOfAStart = 2

// buildCosts are the rows of measureBuilds. Each returns microseconds of CPU time.
var buildCosts = []struct {
	name    string
	measure func(*build) float64
}{
	{"GET at the primary", func(o *build) float64 { return o.request(o.memory, 1, primaryNode) }},
	{"GET through another node", func(o *build) float64 { return o.request(o.memory, 1, otherNode) }},
	{"PUT through another node, in memory", func(o *build) float64 { return o.request(o.memory, 0, otherNode) }},
	{"PUT through another node, fsynced", func(o *build) float64 { return o.request(o.disk, 0, otherNode) }},
	{"a join, for each key", (*build).join},
}

// measureBuilds shows whether a change has made anything slower. It compares the CPU time of this build with
// the CPU time of the program that -other names. Without -other it compares this build with itself, which
// shows how large a difference must be to count.
func measureBuilds(b *bench) {
	programs := [2]string{"", b.other}
	costs := make([][2][]float64, len(buildCosts)) // by row, build and pair
	// inTurn calls f for both builds. Each is first in half of the turns, because the machine's speed drifts.
	inTurn := func(turn int, f func(i int)) {
		f(turn % 2)
		f(1 - turn%2)
	}
	for done := 0; done < b.pairs; done += pairsOfAStart {
		var builds [2]*build
		inTurn(done/pairsOfAStart, func(i int) { builds[i] = b.startBuild(programs[i]) })
		for row, c := range buildCosts {
			for pair := done; pair < min(done+pairsOfAStart, b.pairs); pair++ {
				inTurn(pair, func(i int) { costs[row][i] = append(costs[row][i], c.measure(builds[i])) })
			}
		}
		builds[0].stop()
		builds[1].stop()
	}
	b.printf("\n%-44s%9s%9s  this / other: median, quartiles of %d pairs\n", "CPU us, three copies", "this", "other", b.pairs)
	for row, c := range buildCosts {
		this, other := costs[row][0], costs[row][1]
		var ratios []float64
		for pair := range this {
			ratios = append(ratios, this[pair]/other[pair])
		}
		slices.Sort(ratios)
		b.printf("%-44s%9.1f%9.1f  %.2f, %.2f to %.2f\n", c.name, median(this), median(other),
			median(ratios), ratios[b.pairs/4], ratios[b.pairs*3/4])
	}
}

// build is one of the two programs that measureBuilds compares, with its nodes.
type build struct {
	*bench
	memory, disk []*harness.Node
	joiner       *harness.Node
}

// All requests are for keys of primaryNode. Neither of these two nodes is Raft's first leader.
const primaryNode, otherNode = 1, 2

// startBuild starts the nodes of one program, and fills them. "" is the program under test.
func (b *bench) startBuild(program string) *build {
	b.Helper()
	start := func(number int, durable bool) *harness.Node {
		return harness.StartSpec(b, harness.Spec{
			Name: fmt.Sprint("peer", number), Program: program, Durable: durable, Args: b.nodeFlags(),
		})
	}
	cluster := func(durable bool) []*harness.Node {
		nodes := harness.JoinAll(b, []*harness.Node{start(1, durable), start(2, durable), start(3, durable)})
		b.fill(b.numbered(), servers(nodes...)...)
		return nodes
	}
	return &build{b, cluster(false), cluster(true), start(4, false)}
}

func (o *build) stop() {
	for _, n := range slices.Concat(o.memory, o.disk, []*harness.Node{o.joiner}) {
		n.Kill()
	}
}

func (o *build) request(nodes []*harness.Node, reads float64, asked int) float64 {
	l := &line{load: o.load(o.keysOf(nodes[primaryNode]), reads, servers(nodes[asked])...), servers: servers(nodes...)}
	return cpu(o.run(l, o.time/2))
}

func (o *build) join() float64 {
	used := o.spend(append(slices.Clone(o.memory), o.joiner), func() { o.must(o.joiner.Join(o.memory[0].Contact())) })
	o.must(o.joiner.Leave())
	return 1e6 * used.total() / float64(o.keys)
}

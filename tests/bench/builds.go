package main

import (
	"fmt"
	"slices"

	"pipelinedht/tests/harness"
)

// pairsPerStart is the number of paired runs between restarts. Two processes of the same program can differ in speed by
// several percent for their whole lifetime, so only restarts average that difference out.
const pairsPerStart = 2

// buildCost is an operation whose cost is compared between two builds. measure returns microseconds of CPU time.
type buildCost struct {
	name    string
	measure func(*build) float64
}

var buildCosts = []buildCost{
	{"GET at the primary", func(bld *build) float64 { return bld.requestCPU(bld.inMemory, 1, primaryNode) }},
	{"GET through another node", func(bld *build) float64 { return bld.requestCPU(bld.inMemory, 1, otherNode) }},
	{"PUT through another node, in memory", func(bld *build) float64 { return bld.requestCPU(bld.inMemory, 0, otherNode) }},
	{"PUT through another node, fsynced", func(bld *build) float64 { return bld.requestCPU(bld.onDisk, 0, otherNode) }},
	{"a join, for each key", (*build).joinCPU},
}

// measureBuilds detects performance regressions: it compares the CPU time of this build with that of -other. Without
// -other it compares this build with itself, which shows the noise.
func measureBuilds(b *bench) {
	programs := [2]string{"", b.otherProgram}
	selected := slices.DeleteFunc(slices.Clone(buildCosts), func(c buildCost) bool { return !b.isSelected(c.name) })
	costs := make([][2][]float64, len(selected)) // by metric, build and pair

	// inTurn calls f for both builds. Each is first in half of the turns, because the machine's speed drifts.
	inTurn := func(turn int, f func(i int)) {
		f(turn % 2)
		f(1 - turn%2)
	}

	for first := 0; first < b.pairs; first += pairsPerStart {
		var builds [2]*build
		inTurn(first/pairsPerStart, func(i int) { builds[i] = b.startBuild(programs[i]) })
		for metric, c := range selected {
			for pair := first; pair < min(first+pairsPerStart, b.pairs); pair++ {
				inTurn(pair, func(i int) { costs[metric][i] = append(costs[metric][i], c.measure(builds[i])) })
			}
		}
		builds[0].stop()
		builds[1].stop()
	}

	b.printf("\n%-44s%9s%9s  this / other: median, quartiles of %d pairs\n", "CPU us, three replicas", "this", "other", b.pairs)
	for metric, c := range selected {
		this, other := costs[metric][0], costs[metric][1]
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
	inMemory, onDisk []*harness.Node
	joiner           *harness.Node
}

// All requests are for keys whose primary is primaryNode. Neither node is the initial Raft leader, which is node 0.
const primaryNode, otherNode = 1, 2

// startBuild starts and preloads the nodes of one program. "" is the program under test.
func (b *bench) startBuild(program string) *build {
	b.Helper()
	start := func(number int, durable bool) *harness.Node {
		return harness.StartSpec(b, harness.Spec{
			Name: fmt.Sprint("peer", number), Program: program, Durable: durable, Args: b.nodeFlags(),
		})
	}
	cluster := func(durable bool) []*harness.Node {
		nodes := harness.JoinAll(b, []*harness.Node{start(1, durable), start(2, durable), start(3, durable)})
		b.preload(b.numberedKeys(), servers(nodes...)...)
		return nodes
	}
	return &build{b, cluster(false), cluster(true), start(4, false)}
}

func (bld *build) stop() {
	for _, n := range slices.Concat(bld.inMemory, bld.onDisk, []*harness.Node{bld.joiner}) {
		n.Kill()
	}
}

func (bld *build) requestCPU(nodes []*harness.Node, reads float64, target int) float64 {
	r := &row{load: bld.load(bld.keysServedBy(nodes[primaryNode]), reads, servers(nodes[target])...), servers: servers(nodes...)}
	return cpuPerOp(bld.runRound(r, bld.roundTime/2))
}

func (bld *build) joinCPU() float64 {
	used := bld.cpuDuring(append(slices.Clone(bld.inMemory), bld.joiner), func() { bld.must(bld.joiner.Join(bld.inMemory[0].Contact())) })
	bld.must(bld.joiner.Leave())
	return 1e6 * used.total() / float64(bld.keys)
}

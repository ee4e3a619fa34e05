package main

import (
	"errors"
	"fmt"
	"math"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// maxComparedData is several times the cache size of a 256 MiB node, and makes one replica comparison pass last over a
// minute. The small-value dataset is a third of this size, and its pass takes just as long.
const maxComparedData = 300 * megabyte

// comparisonBench has two clusters with the same data: nodes runs this build, and reference runs the build given by
// -other.
type comparisonBench struct {
	*sizeBench
	keys             dataset
	nodes, reference []*harness.Node
}

// comparisonPhase holds the samples taken either during or after a replica comparison pass.
type comparisonPhase struct{ gets, puts turns }

// measureComparison measures how much the background replica comparison slows clients. Short rounds alternate with a
// reference cluster, to cancel drift in the machine's speed.
func measureComparison(s *sizeBench) {
	if s.otherProgram == "" {
		s.Fatalf("compare needs -other: a release that does not compare its replicas, such as 0.23.4")
	}

	size := min(s.data, maxComparedData)
	for _, keys := range []dataset{newDataset("key-", size/3, 100), newDataset("key-", size, kilobyte)} {
		s.scope(fmt.Sprint(keys.valueBytes), func(s *sizeBench) {
			b := &comparisonBench{sizeBench: s, keys: keys}
			b.nodes, b.reference = b.loadCluster(""), b.loadCluster(s.otherProgram)
			b.measure()
		})
	}
}

func (b *comparisonBench) loadCluster(program string) []*harness.Node {
	nodes := b.startCluster(3, harness.Spec{Program: program}, b.partitions)
	b.loadDataset(b.keys, nodes...)
	for _, n := range nodes {
		b.must(n.Stop())
	}
	return nodes
}

func (b *comparisonBench) measure() {
	for _, cluster := range [][]*harness.Node{b.reference, b.nodes} { // starting a node begins a comparison pass
		b.warmPageCache(cluster...)
		for _, n := range cluster {
			n.Launch(n.Port)
		}
		b.must(b.awaitSettled(cluster))
	}
	b.must(b.await("the pass begins", func() error {
		b.takeTurns(new(comparisonPhase)) // this fills the caches
		return b.checkPositive("dht_compared_pages_total")
	}))

	var during, after comparisonPhase
	start := time.Now()
	b.must(harness.PollEvery(time.Millisecond, b.timeout, func() error {
		b.takeTurns(&during)
		return b.checkPositive("dht_compare_oldest_timestamp_seconds")
	}))
	took := time.Since(start)
	for range len(during.gets.node.samples) {
		b.takeTurns(&after)
	}

	b.printf("\nvalues of %v, %v on each of three nodes\n", byteSize(b.keys.valueBytes), b.keys.size())
	b.printf("under load, a pass takes %.0f s for %d keys\n", took.Seconds(), b.keys.Count())
	b.printf("%-44s%12s  this build / the other, with 95 %% confidence\n", "", "requests/s")
	b.printTurns("GET, during the pass", &during.gets)
	b.printTurns("GET, after it", &after.gets)
	b.printTurns("PUT, during the pass", &during.puts)
	b.printTurns("PUT, after it", &after.puts)

	// Two clusters running the same program can differ by several percent for their whole lifetime. Comparing each
	// cluster with itself cancels that difference.
	b.printf("during the pass / after it, from %d turns each:\n", len(during.gets.node.samples))
	b.printChange("rate of GETs", rate, &during.gets, &after.gets)
	b.printChange("CPU of a GET", cpuPerOp, &during.gets, &after.gets)
	b.printChange("rate of PUTs", rate, &during.puts, &after.puts)
	b.printChange("CPU of a PUT", cpuPerOp, &during.puts, &after.puts)
	b.printPeakMemory(b.nodes...)
}

// checkPositive fails while a metric is 0 at any of the nodes.
func (b *comparisonBench) checkPositive(metric string) error {
	for _, n := range b.nodes {
		value, err := n.Metric(metric)
		if err != nil || value == 0 {
			return errors.Join(err, fmt.Errorf("%s is 0 at %s", metric, n.Name))
		}
	}
	return nil
}

// takeTurns adds a round of GETs and one of PUTs at each cluster.
func (b *comparisonBench) takeTurns(phase *comparisonPhase) {
	for reads, t := range []*turns{&phase.puts, &phase.gets} {
		clients := func(nodes []*harness.Node) loadgen.Load {
			load := b.load(b.keys, float64(reads), servers(nodes...)...)
			load.ValueBytes = b.keys.valueBytes
			return load
		}
		t.node.samples = append(t.node.samples, b.runTurn(comparisonTurn, clients(b.nodes), b.nodes, b.reference...))
		t.reference.samples = append(t.reference.samples, b.runTurn(comparisonTurn, clients(b.reference), b.reference, b.nodes...))
	}
}

func (b *comparisonBench) printTurns(name string, t *turns) {
	mean, standardError := t.meanLogRatio(rate)
	margin := 2 * standardError
	b.printf("%-44s%12.0f  %.3f (%.3f to %.3f)\n", name, t.node.median(rate), math.Exp(mean), math.Exp(mean-margin), math.Exp(mean+margin))
}

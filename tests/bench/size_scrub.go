package main

import (
	"errors"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// The machine's speed drifts by more than the scrub costs, and a scrub cannot be switched on and off. Short rounds
// therefore alternate between the scrubbing node and a reference node that is not scrubbing, and each result is divided
// by the reference's next result. The node that is not being measured is frozen, so that the scrub cannot slow the
// reference.

const (
	// scrubDelay is the time from a node's start to its first scrub.
	scrubDelay = 10 * time.Second
	// maxScrubData makes the scrub last about 200 rounds. More data would lengthen the scrub without changing its
	// overhead.
	maxScrubData = 100 * megabyte
)

// loadedNode is a standalone node with its client load. The clients only read, because compactions would replace
// sstables that the scrub has yet to visit.
type loadedNode struct {
	*harness.Node
	clients loadgen.Load
}

// scrubPhase holds the samples taken either during or after the scrub.
type scrubPhase struct {
	turns

	requests   int
	cachedRead byteSize // bytes read from sockets and the page cache; grows with block cache misses
}

// measureScrub compares client performance during and after a scrub.
func measureScrub(s *sizeBench) {
	reference := s.startLoaded("reference", megabyte) // so small that its scrub ends immediately
	node := s.startLoaded("scrubbed", min(s.data, maxScrubData))
	s.must(node.Stop())
	started := time.Now()
	node.Restart()
	s.warmPageCache(node.Node)
	s.sampleFor(node.clients, min(scrubDelay, 5*s.roundTime)) // this fills the block cache
	s.sleep(scrubDelay - time.Since(started))

	var during, baseline scrubPhase
	scrubbingCPU, megabytes := s.measureIdle(node.Node)
	s.must(harness.PollEvery(time.Millisecond, s.timeout, func() error {
		s.takeTurn(&during, node, reference)
		return checkScrubbed(node.Node, started)
	}))

	restingCPU, _ := s.measureIdle(node.Node)
	for range during.node.samples {
		s.takeTurn(&baseline, node, reference)
		s.must(checkScrubbed(node.Node, started)) // fetch the metrics in both phases, to keep their load equal
	}

	s.printf("\nthe scrub alone: %.1f MB/s from the device, %.2f %% of a core\n", megabytes, 100*(scrubbingCPU-restingCPU))
	s.printf("%-44s%12s%9s%9s  bytes read past the block cache, per GET\n", "GETs", "requests/s", "p99 ms", "CPU us")
	s.printPhase("at rest", &baseline)
	s.printPhase("during the scrub", &during)

	s.printf("during / at rest, from %d turns each, with 95 %% confidence:\n", len(during.node.samples))
	s.printChange("rate", rate, &during.turns, &baseline.turns)
	s.printChange("p99", latency(0.99), &during.turns, &baseline.turns)
	s.printChange("CPU of a GET", cpuPerOp, &during.turns, &baseline.turns)
}

func (s *sizeBench) startLoaded(name string, size byteSize) loadedNode {
	n := s.startNode(name, s.partitions)
	data := newDataset("key-", size, byteSize(s.valueBytes))
	s.loadDataset(data, n)
	return loadedNode{n, s.load(data, 1, servers(n)...)}
}

func checkScrubbed(n *harness.Node, since time.Time) error {
	at, err := n.Metric("dht_scrub_last_success_timestamp_seconds")
	if err == nil && int64(at) <= since.Unix() {
		return errors.New("the scrub has not ended")
	}
	return err
}

// takeTurn measures one round on node and one on reference, and adds both samples to phase.
func (s *sizeBench) takeTurn(phase *scrubPhase, node, reference loadedNode) {
	runAlone := func(running, frozen loadedNode) sample {
		return s.runTurn(scrubTurn, running.clients, []*harness.Node{running.Node}, frozen.Node)
	}
	cachedRead := func() byteSize { // only the scrub reads from the device
		return s.procBytes(servers(node.Node), "io", "rchar") - s.procBytes(servers(node.Node), "io", "read_bytes")
	}

	before := cachedRead()
	round := runAlone(node, reference)
	phase.cachedRead += cachedRead() - before
	phase.requests += round.Done()

	phase.node.samples = append(phase.node.samples, round)
	phase.reference.samples = append(phase.reference.samples, runAlone(reference, node))
}

// measureIdle returns the CPU time and device reads per second of a node without clients.
func (s *sizeBench) measureIdle(n *harness.Node) (cpuSeconds, megabytes float64) {
	before := s.procBytes(servers(n), "io", "read_bytes")
	usage := s.cpuDuring([]*harness.Node{n}, func() { s.sleep(2 * s.roundTime) })
	read := s.procBytes(servers(n), "io", "read_bytes") - before
	return usage.total() / usage.seconds, read.per(megabyte) / usage.seconds
}

func (s *sizeBench) printPhase(name string, phase *scrubPhase) {
	r := &phase.node
	s.printf("%-44s%12.0f%9.2f%9.1f  %d\n", name, r.median(rate), r.median(latency(0.99)), r.median(cpuPerOp),
		int(phase.cachedRead)/max(phase.requests, 1))
}

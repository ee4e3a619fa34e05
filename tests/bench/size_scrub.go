package main

import (
	"errors"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// A machine's speed drifts by more than the scrub costs, and a scrub cannot be switched on and off. So the node takes
// short turns with a reference node that does not scrub, and each round counts relative to the reference's next one.
// Whichever node has no turn is frozen, or the scrub would slow both.

const (
	// scrubDelay is when a node begins to scrub, after its start.
	scrubDelay = 10 * time.Second
	// maxScrubData gives some 200 turns. The cost of a scrub depends on its pace, and not on its length.
	maxScrubData = 100 * megabyte
)

// loadedNode is a standalone node with its clients. They only read, because compactions would replace the tables that
// the scrub has yet to visit.
type loadedNode struct {
	*harness.Node
	clients loadgen.Load
}

// scrubPhase has the turns during the scrub, or after it.
type scrubPhase struct {
	turns

	requests   int
	cachedRead byteSize // by the node, from sockets and the page cache: a miss in the block cache adds a block
}

// measureScrub compares clients while their node scrubs with the same clients afterwards.
func measureScrub(s *sizeBench) {
	reference := s.startLoaded("reference", megabyte) // its own scrub is over at once
	node := s.startLoaded("scrubbed", min(s.data, maxScrubData))
	s.must(node.Stop())
	started := time.Now()
	node.Restart()
	s.warmPageCache(node.Node)
	s.sampleFor(node.clients, min(scrubDelay, 5*s.roundTime)) // this fills the block cache
	s.sleep(scrubDelay - time.Since(started))

	var during, atRest scrubPhase
	scrubbingCPU, megabytes := s.measureIdle(node.Node)
	s.must(harness.PollEvery(time.Millisecond, s.timeout, func() error {
		s.takeTurn(&during, node, reference)
		return checkScrubbed(node.Node, started)
	}))

	restingCPU, _ := s.measureIdle(node.Node)
	for range during.node.samples {
		s.takeTurn(&atRest, node, reference)
		s.must(checkScrubbed(node.Node, started)) // both phases pay for the metrics
	}

	s.printf("\nthe scrub alone: %.1f MB/s from the device, %.2f %% of a core\n", megabytes, 100*(scrubbingCPU-restingCPU))
	s.printf("%-44s%12s%9s%9s  bytes read past the block cache, per GET\n", "GETs", "requests/s", "p99 ms", "CPU us")
	s.printPhase("at rest", &atRest)
	s.printPhase("during the scrub", &during)

	s.printf("during / at rest, from %d turns each, with 95 %% confidence:\n", len(during.node.samples))
	s.printChange("rate", rate, &during.turns, &atRest.turns)
	s.printChange("p99", latency(0.99), &during.turns, &atRest.turns)
	s.printChange("CPU of a GET", cpuPerOp, &during.turns, &atRest.turns)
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

// takeTurn adds a round of each node to a phase.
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

// measureIdle returns what a node without clients takes in a second: CPU time, and megabytes from the device.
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

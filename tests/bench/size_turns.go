package main

import (
	"math"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// Lengths of the rounds that alternate with a reference. A round is short enough for the machine's speed to stay about
// constant, and longer than the pause between two steps of the background work. Timers keep running while a node is
// frozen, so each round may include one extra step.
const (
	scrubTurn      = 100 * time.Millisecond
	comparisonTurn = 250 * time.Millisecond
)

// turns holds paired samples: each round on the measured nodes is followed by a round on the reference nodes.
type turns struct{ node, reference row }

// runTurn measures one round on the running nodes. It freezes the other nodes meanwhile, so that their background work
// does not affect the result.
func (s *sizeBench) runTurn(length time.Duration, clients loadgen.Load, running []*harness.Node, frozen ...*harness.Node) sample {
	for _, n := range frozen {
		s.must(n.Freeze())
		defer func() { s.must(n.Thaw()) }()
	}
	return s.runRound(&row{load: clients, servers: servers(running...)}, length)
}

// printChange prints the factor by which background work changes a metric. Both phases are measured relative to the
// reference nodes, which cancels drift in the machine's speed.
func (s *sizeBench) printChange(name string, metric func(sample) float64, during, baseline *turns) {
	with, errorWith := during.meanLogRatio(metric)
	without, errorWithout := baseline.meanLogRatio(metric)
	change, margin := with-without, 2*math.Hypot(errorWith, errorWithout)
	s.printf("  %-14s%.3f (%.3f to %.3f)\n", name, math.Exp(change), math.Exp(change-margin), math.Exp(change+margin))
}

// meanLogRatio returns the mean of log(node/reference) for a metric. A median would hide a cost that affects only some
// rounds.
func (t *turns) meanLogRatio(metric func(sample) float64) (mean, standardError float64) {
	var sum, squares float64
	for i, round := range t.node.samples {
		x := math.Log(metric(round) / metric(t.reference.samples[i]))
		sum += x
		squares += x * x
	}

	n := float64(len(t.node.samples))
	mean = sum / n
	return mean, math.Sqrt((squares/n - mean*mean) / (n - 1))
}

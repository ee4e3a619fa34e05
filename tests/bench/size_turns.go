package main

import (
	"math"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// A turn is shorter than most drift of a machine's speed, and longer than the pause between two steps of the background
// work. A frozen node's timers go on, so that work can get one step too many in each turn.
const (
	scrubTurn      = 100 * time.Millisecond
	comparisonTurn = 250 * time.Millisecond
)

// turns has short rounds of some nodes, each followed by one of their reference.
type turns struct{ node, reference row }

// runTurn runs a round at some nodes while others are frozen, whose background work would slow them too.
func (s *sizeBench) runTurn(length time.Duration, clients loadgen.Load, running []*harness.Node, frozen ...*harness.Node) sample {
	for _, n := range frozen {
		s.must(n.Freeze())
		defer func() { s.must(n.Thaw()) }()
	}
	return s.runRound(&row{load: clients, servers: servers(running...)}, length)
}

// printChange prints the ratio of a metric with some background work and without. The reference cancels the machine's drift.
func (s *sizeBench) printChange(name string, metric func(sample) float64, during, atRest *turns) {
	with, errorWith := during.meanLogRatio(metric)
	without, errorWithout := atRest.meanLogRatio(metric)
	change, margin := with-without, 2*math.Hypot(errorWith, errorWithout)
	s.printf("  %-14s%.3f (%.3f to %.3f)\n", name, math.Exp(change), math.Exp(change-margin), math.Exp(change+margin))
}

// meanLogRatio compares a metric of the node with the reference's. A median would hide a cost that hits only some turns.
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

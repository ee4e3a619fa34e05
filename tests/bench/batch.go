package main

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"pipelinedht/cmd/dht/loadgen"
)

// together is how many operations clients send at once, in batches or by pipelining.
const together = 100

// measureBatch compares single requests with batches, through all nodes.
func measureBatch(b *bench) {
	for _, storage := range []string{"in memory", "fsynced"} {
		nodes := b.startFull(storage == "fsynced")
		put, get := b.ours(nodes)
		b.report("three copies, "+storage, put, b.togetherWith(put, batches{}, put), get, b.togetherWith(get, batches{}, get))
	}
}

// togetherWith returns a line with the load of another one, but with requests that have many operations each.
// It has an eighth of the connections: who sends batches needs few.
func (b *bench) togetherWith(single *line, dialect loadgen.Protocol, against ...*line) *line {
	how := "together"
	if _, ok := dialect.(pipelined); ok {
		how = "pipelined"
	}
	l := &line{name: fmt.Sprintf("%s, %d %s", single.name, together, how), load: single.load, servers: single.servers, each: together, against: against}
	l.load.Protocol = dialect
	l.load.Connections = max(1, b.connections/8)
	l.load.Targets = slices.Clone(single.load.Targets)
	for i := range l.load.Targets {
		l.load.Targets[i].Keys = several{l.load.Targets[i].Keys}
	}
	return l
}

// several gives many random keys, one behind the other, for each that is asked for.
type several struct{ loadgen.Keys }

// Append implements loadgen.Keys.
func (k several) Append(to []byte, number int) []byte {
	for range together {
		to = k.Keys.Append(to, number)
		number = rand.IntN(k.Count())
	}
	return to
}

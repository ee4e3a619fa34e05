package main

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"pipelinedht/cmd/dht/loadgen"
)

// batchSize is how many operations clients send at once, in batches or by pipelining.
const batchSize = 100

// measureBatch compares single requests with batches, through all nodes.
func measureBatch(b *bench) {
	for _, storage := range []string{"in memory", "fsynced"} {
		nodes := b.startPreloaded(storage == "fsynced")
		put, get := b.putGetRows(nodes)
		b.report("three copies, "+storage, put, b.batchedRow(put, batchProtocol{}, put), get, b.batchedRow(get, batchProtocol{}, get))
	}
}

// batchedRow returns a line with the load of another one, but with requests that have many operations each.
// It has an eighth of the connections: who sends batches needs few.
func (b *bench) batchedRow(single *row, protocol loadgen.Protocol, baselines ...*row) *row {
	how := "together"
	if _, ok := protocol.(pipelinedProtocol); ok {
		how = "pipelined"
	}
	r := &row{name: fmt.Sprintf("%s, %d %s", single.name, batchSize, how), load: single.load, servers: single.servers, opsPerRequest: batchSize, baselines: baselines}
	r.load.Protocol = protocol
	r.load.Connections = max(1, b.connections/8)
	r.load.Targets = slices.Clone(single.load.Targets)
	for i := range r.load.Targets {
		r.load.Targets[i].Keys = keyBatches{r.load.Targets[i].Keys}
	}
	return r
}

// keyBatches gives many random keys, one behind the other, for each that is asked for.
type keyBatches struct{ loadgen.Keys }

// Append implements loadgen.Keys.
func (k keyBatches) Append(to []byte, number int) []byte {
	for range batchSize {
		to = k.Keys.Append(to, number)
		number = rand.IntN(k.Count())
	}
	return to
}

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"pipelinedht/cmd/dht/loadgen"
)

// batchSize is the number of operations in a batch or a pipeline.
const batchSize = 100

// measureBatch compares single requests with batches, through all nodes.
func measureBatch(b *bench) {
	for _, storage := range []string{"in memory", "fsynced"} {
		nodes := b.startPreloaded(storage == "fsynced")
		put, get := b.putGetRows(nodes)
		b.report("three replicas, "+storage, put, b.batchedRow(put, batchProtocol{}, put), get, b.batchedRow(get, batchProtocol{}, get))
	}
}

// batchedRow returns a row with the load of single, but with batchSize operations per request. It uses an eighth of
// the connections, because a client that batches needs few.
func (b *bench) batchedRow(single *row, protocol loadgen.Protocol, baselines ...*row) *row {
	how := "batched"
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

// keyBatches concatenates batchSize keys: the requested one, and then random ones.
type keyBatches struct{ loadgen.Keys }

// Append implements loadgen.Keys.
func (k keyBatches) Append(dst []byte, number int) []byte {
	for range batchSize {
		dst = k.Keys.Append(dst, number)
		number = rand.IntN(k.Count())
	}
	return dst
}

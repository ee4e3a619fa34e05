package main

import (
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureJoin preloads three nodes, which shows the memory per key. Then a fourth node joins and leaves: first while
// the cluster is idle, then under a light load.
func measureJoin(b *bench) {
	nodes := harness.Cluster(b, 3, b.nodeFlags()...)
	all, keys := servers(nodes...), loadgen.Numbered("key-", b.joinKeys)
	empty, start := b.residentBytes(all), time.Now()
	b.preload(keys, all...)
	took, full := time.Since(start).Seconds(), b.residentBytes(all)
	b.printf("\nthree nodes, three replicas, in memory: %d keys put in %.2f s, %.0f keys/s\n", b.joinKeys, took, float64(b.joinKeys)/took)
	b.printf("memory: %.0f MB, %.0f bytes for each replica of a key (empty: %.0f MB)\n",
		float64(full)/1e6, float64(full-empty)/float64(3*b.joinKeys), float64(empty)/1e6)

	fourth := harness.Start(b, "peer4", b.nodeFlags()...)
	join := func() error { return fourth.Join(nodes[0].Contact()) }
	for _, move := range []struct {
		name string
		do   func() error
	}{{"a fourth node joins", join}, {"it leaves", fourth.Leave}} {
		start := time.Now()
		b.must(move.do())
		b.printf("%-44s%8.2f s\n", move.name, time.Since(start).Seconds())
	}

	clients := b.lightLoad(keys, all...)
	baseline, joining, leaving := &row{name: "at rest"}, &row{name: "during the join"}, &row{name: "during the leave"}
	for range b.rounds {
		baseline.samples = append(baseline.samples, b.sampleDuring(clients, func() error { <-time.After(2 * b.roundTime); return nil }))
		joining.samples = append(joining.samples, b.sampleDuring(clients, join))
		leaving.samples = append(leaving.samples, b.sampleDuring(clients, fourth.Leave))
	}
	b.reportImpact(baseline, joining, leaving)
}

package main

import (
	"context"
	"slices"
	"sync"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureJoin fills three nodes, which shows the memory of a key, and has a fourth one join and leave: first
// alone, then beside clients with a light load, half of it GETs.
func measureJoin(b *bench) {
	nodes := harness.Cluster(b, 3, b.nodeFlags()...)
	all, keys := servers(nodes...), loadgen.Numbered("key-", b.joinKeys)
	empty, begun := b.memory(all), time.Now()
	b.fill(keys, all...)
	took, full := time.Since(begun).Seconds(), b.memory(all)
	b.printf("\nthree nodes, three copies, in memory: %d keys put in %.2f s, %.0f keys/s\n", b.joinKeys, took, float64(b.joinKeys)/took)
	b.printf("memory: %.0f MB, %.0f bytes for each copy of a key (empty: %.0f MB)\n",
		float64(full)/1e6, float64(full-empty)/float64(3*b.joinKeys), float64(empty)/1e6)

	fourth := harness.Start(b, "peer4", b.nodeFlags()...)
	join := func() error { return fourth.Join(nodes[0].Contact()) }
	for _, move := range []struct {
		name string
		do   func() error
	}{{"a fourth node joins", join}, {"it leaves", fourth.Leave}} {
		begun := time.Now()
		b.must(move.do())
		b.printf("%-44s%8.2f s\n", move.name, time.Since(begun).Seconds())
	}

	clients := b.lightLoad(keys, all...)
	rest, joining, leaving := &line{name: "at rest"}, &line{name: "during the join"}, &line{name: "during the leave"}
	for range b.rounds {
		rest.samples = append(rest.samples, b.beside(clients, func() error { <-time.After(2 * b.time); return nil }))
		joining.samples = append(joining.samples, b.beside(clients, join))
		leaving.samples = append(leaving.samples, b.beside(clients, fourth.Leave))
	}
	b.reportBeside(rest, joining, leaving)
}

// lightLoad is at most 3,200 requests a second, half of them GETs.
func (b *bench) lightLoad(keys loadgen.Keys, targets ...server) loadgen.Load {
	l := b.load(keys, 0.5, targets...)
	l.Connections, l.Think = 16, 5*time.Millisecond
	return l
}

// reportBeside prints what clients with a light load noticed of something. rest is when nothing went on.
func (b *bench) reportBeside(rest *line, others ...*line) {
	b.Helper()
	b.printf("%-44s%12s%9s%9s%9s  p99, rate / those at rest\n", "clients with a light load", "requests/s", "p50 ms", "p99 ms", "errors")
	for _, l := range append([]*line{rest}, others...) {
		b.printf("%-44s%12.0f%9.2f%9.2f%9.0f  %.1f, %.2f\n", l.name, l.median(rate), l.median(latency(0.50)), l.median(latency(0.99)),
			l.median(func(s sample) float64 { return float64(s.Failures()) }), l.ratio(latency(0.99), rest), l.ratio(rate, rest))
	}
}

// beside returns what clients notice while something goes on.
func (b *bench) beside(clients loadgen.Load, do func() error) sample {
	b.Helper()
	ctx, stop := context.WithCancel(b.ctx)
	defer stop()
	type outcome struct {
		*loadgen.Result
		error
	}
	ended := make(chan outcome, 1)
	go func() {
		result, err := clients.Run(ctx, time.Hour)
		ended <- outcome{result, err}
	}()
	err := do()
	stop()
	o := <-ended
	b.must(err)
	b.must(o.error)
	return sample{Result: o.Result, each: 1}
}

// measureFailover kills one node of three after the other, and stops them by SIGTERM. Meanwhile each
// partition that the node was primary for is written through the others, until that works.
func measureFailover(b *bench) {
	nodes := harness.DurableCluster(b, 3, b.nodeFlags()...)
	keys := harness.KeyOfEachPartition(len(harness.AwaitSettled(b, nodes).Table))
	b.printf("\nthree nodes, three copies, fsynced: time until all partitions of a lost node are served\n")
	b.printf("%-44s%9s%9s%9s\n", "", "p50 s", "p99 s", "max s")
	for _, loss := range []struct {
		name string
		end  func(*harness.Node)
	}{
		{"kill -9", (*harness.Node).Kill},
		{"SIGTERM", func(n *harness.Node) { b.must(n.Stop()) }},
	} {
		var times []time.Duration
		for i := range b.failovers {
			times = append(times, b.failover(nodes, nodes[i%3], keys, loss.end))
		}
		slices.Sort(times)
		at := func(q float64) float64 { return times[int(q*float64(len(times)-1)+0.5)].Seconds() }
		b.printf("%-44s%9.2f%9.2f%9.2f\n", loss.name, at(0.50), at(0.99), at(1))
	}
}

// failover ends a node and returns how long it took until each of its partitions took a write through another
// node. Then it has the node back.
func (b *bench) failover(nodes []*harness.Node, victim *harness.Node, keys []string, end func(*harness.Node)) time.Duration {
	b.Helper()
	others, ring := harness.Without(nodes, victim), harness.AwaitSettled(b, nodes)
	names := ring.Names()
	begun := time.Now()
	end(victim)
	var running sync.WaitGroup
	for p, row := range ring.Table {
		if names[row.Primary] == victim.Name {
			running.Go(func() {
				for others[p%2].Put(keys[p], "v") != nil && b.ctx.Err() == nil {
				}
			})
		}
	}
	running.Wait()
	took := time.Since(begun)
	victim.Restart()
	harness.AwaitSettled(b, nodes)
	return took
}

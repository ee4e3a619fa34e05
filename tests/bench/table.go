package main

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// row is one row of a table: a load on some servers.
type row struct {
	name          string
	load          loadgen.Load
	run           func(context.Context, time.Duration) (*loadgen.Result, error) // in place of loadgen.Run; nil: none
	servers       []server                                                      // all that work for it
	opsPerRequest int                                                           // operations in a request; 0: one
	baselines     []*row                                                        // rows that its rate is compared with
	samples       []sample                                                      // one a round
}

// sample is what came of one round.
type sample struct {
	*loadgen.Result
	opsPerRequest int           // operations in a request
	cpu           time.Duration // of all servers
	memory        int64         // of all servers, in bytes, afterwards
}

// Figures of a sample.
func rate(s sample) float64 { return s.Rate() * float64(s.opsPerRequest) }
func cpuPerOp(s sample) float64 {
	return float64(s.cpu.Microseconds()) / float64(max(s.Done(), 1)*s.opsPerRequest)
}
func latency(q float64) func(sample) float64 {
	return func(s sample) float64 { return s.Latencies().Quantile(q).Seconds() * 1000 }
}

// load returns load on targets with the same random keys, of which a share are reads.
func (b *bench) load(keys loadgen.Keys, reads float64, targets ...server) loadgen.Load {
	l := loadgen.Load{Connections: b.connections, Reads: reads, ValueBytes: b.valueBytes}
	for _, s := range targets {
		l.Targets = append(l.Targets, loadgen.Target{Address: s.address, Keys: keys})
	}
	return l
}

// runRound makes one round of a line.
func (b *bench) runRound(r *row, duration time.Duration) sample {
	b.Helper()
	before := b.cpuTime(r.servers)
	run := r.run
	if run == nil {
		run = r.load.Run
	}
	result, err := run(b.ctx, duration)
	b.must(err)
	b.must(result.Err)
	return sample{result, max(r.opsPerRequest, 1), b.cpuTime(r.servers) - before, b.residentBytes(r.servers)}
}

// report runs all lines and prints them as a table. The lines take turns, forwards and then backwards, so
// that a machine that gets slower or faster treats all of them alike.
func (b *bench) report(title string, rows ...*row) {
	b.Helper()
	for _, r := range rows {
		b.runRound(r, b.roundTime/4) // to warm up
	}
	order := slices.Clone(rows)
	for range b.rounds {
		for _, r := range order {
			r.samples = append(r.samples, b.runRound(r, b.roundTime))
		}
		slices.Reverse(order)
	}
	b.printf("\n%-44s%12s%9s%9s%9s%9s  rate / rate of\n", title, "requests/s", "p50 ms", "p99 ms", "CPU us", "MB")
	for _, r := range rows {
		b.printf("%-44s%12.0f%9.2f%9.2f%9.1f%9.0f", r.name, r.median(rate), r.median(latency(0.50)), r.median(latency(0.99)),
			r.median(cpuPerOp), r.median(func(s sample) float64 { return float64(s.memory) / 1e6 }))
		for _, other := range r.baselines {
			b.printf("  %.2f %s", r.ratio(rate, other), other.name)
		}
		if n := r.median(func(s sample) float64 { return float64(s.Failures()) }); n > 0 {
			b.printf("  %.0f REFUSED", n)
		}
		b.printf("\n")
	}
}

// median returns the median of a figure over the rounds.
func (r *row) median(metric func(sample) float64) float64 {
	values := make([]float64, len(r.samples))
	for i, s := range r.samples {
		values[i] = metric(s)
	}
	return median(values)
}

// ratio divides a figure by the same figure of another line, for each round, and returns the median.
func (r *row) ratio(metric func(sample) float64, other *row) float64 {
	ratios := make([]float64, len(r.samples))
	for i, s := range r.samples {
		ratios[i] = metric(s) / metric(other.samples[i])
	}
	return median(ratios)
}

// median returns the middle one of values; of two the upper.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[len(sorted)/2]
}

// putGetRows returns the lines of PUT and GET through all nodes of a cluster.
func (b *bench) putGetRows(nodes []*harness.Node) (put, get *row) {
	all := servers(nodes...)
	return &row{name: "PUT", load: b.load(b.numberedKeys(), 0, all...), servers: all},
		&row{name: "GET", load: b.load(b.numberedKeys(), 1, all...), servers: all}
}

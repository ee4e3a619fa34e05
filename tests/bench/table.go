package main

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// line is one row of a table: a load on some servers.
type line struct {
	name    string
	load    loadgen.Load
	run     func(context.Context, time.Duration) (*loadgen.Result, error) // in place of loadgen.Run; nil: none
	servers []server                                                      // all that work for it
	each    int                                                           // operations in a request; 0: one
	against []*line                                                       // rows that its rate is compared with
	samples []sample                                                      // one a round
}

// sample is what came of one round.
type sample struct {
	*loadgen.Result
	each   int           // operations in a request
	cpu    time.Duration // of all servers
	memory int64         // of all servers, in bytes, afterwards
}

// Figures of a sample.
func rate(s sample) float64 { return s.Rate() * float64(s.each) }
func cpu(s sample) float64  { return float64(s.cpu.Microseconds()) / float64(max(s.Done(), 1)*s.each) }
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

// run makes one round of a line.
func (b *bench) run(l *line, lasting time.Duration) sample {
	b.Helper()
	before := b.cpuTime(l.servers)
	run := l.run
	if run == nil {
		run = l.load.Run
	}
	result, err := run(b.ctx, lasting)
	b.must(err)
	b.must(result.Err)
	return sample{result, max(l.each, 1), b.cpuTime(l.servers) - before, b.memory(l.servers)}
}

// report runs all lines and prints them as a table. The lines take turns, forwards and then backwards, so
// that a machine that gets slower or faster treats all of them alike.
func (b *bench) report(title string, lines ...*line) {
	b.Helper()
	for _, l := range lines {
		b.run(l, b.time/4) // to warm up
	}
	order := slices.Clone(lines)
	for range b.rounds {
		for _, l := range order {
			l.samples = append(l.samples, b.run(l, b.time))
		}
		slices.Reverse(order)
	}
	b.printf("\n%-44s%12s%9s%9s%9s%9s  rate / rate of\n", title, "requests/s", "p50 ms", "p99 ms", "CPU us", "MB")
	for _, l := range lines {
		b.printf("%-44s%12.0f%9.2f%9.2f%9.1f%9.0f", l.name, l.median(rate), l.median(latency(0.50)), l.median(latency(0.99)),
			l.median(cpu), l.median(func(s sample) float64 { return float64(s.memory) / 1e6 }))
		for _, other := range l.against {
			b.printf("  %.2f %s", l.ratio(rate, other), other.name)
		}
		if n := l.median(func(s sample) float64 { return float64(s.Failures()) }); n > 0 {
			b.printf("  %.0f REFUSED", n)
		}
		b.printf("\n")
	}
}

// median returns the median of a figure over the rounds.
func (l *line) median(figure func(sample) float64) float64 {
	values := make([]float64, len(l.samples))
	for i, s := range l.samples {
		values[i] = figure(s)
	}
	return median(values)
}

// ratio divides a figure by the same figure of another line, for each round, and returns the median.
func (l *line) ratio(figure func(sample) float64, other *line) float64 {
	ratios := make([]float64, len(l.samples))
	for i, s := range l.samples {
		ratios[i] = figure(s) / figure(other.samples[i])
	}
	return median(ratios)
}

// median returns the middle one of values; of two the upper.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[len(sorted)/2]
}

// ours returns the lines of PUT and GET through all nodes of a cluster.
func (b *bench) ours(nodes []*harness.Node) (put, get *line) {
	all := servers(nodes...)
	return &line{name: "PUT", load: b.load(b.numbered(), 0, all...), servers: all},
		&line{name: "GET", load: b.load(b.numbered(), 1, all...), servers: all}
}

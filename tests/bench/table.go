package main

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

// row is one row of a table: a load, the servers that handle it, and the samples so far.
type row struct {
	name           string
	load           loadgen.Load
	run            func(context.Context, time.Duration) (*loadgen.Result, error) // if set, replaces load.Run
	prepare        func()                                                        // if set, runs before each round, unmeasured
	servers        []server                                                      // includes servers that the load reaches indirectly
	opsPerRequest  int                                                           // 0 means 1
	clientCPU      time.Duration                                                 // client CPU time in the last round, if run sets it
	countsSyscalls bool                                                          // requires permission to trace the servers
	samples        []sample                                                      // one per round
}

// sample is the result of one round.
type sample struct {
	*loadgen.Result
	opsPerRequest int
	cpu           time.Duration // total CPU time of the servers
	clientCPU     time.Duration
	syscalls      int64 // total read and write system calls of the servers
	memory        int64 // resident bytes of all servers, after the round
}

// rate returns the operations per second.
func rate(s sample) float64 { return float64(s.Done()*s.opsPerRequest) / s.Elapsed.Seconds() }

// cpuPerOp returns the servers' CPU time per operation, in microseconds.
func cpuPerOp(s sample) float64 { return s.perOp(s.cpu) }

// clientCPUPerOp returns the client's CPU time per operation, in microseconds.
func clientCPUPerOp(s sample) float64 { return s.perOp(s.clientCPU) }

func (s sample) perOp(total time.Duration) float64 {
	return float64(total.Microseconds()) / float64(max(s.Done(), 1)*s.opsPerRequest)
}

// latency returns a function that gives a sample's latency at quantile q, in milliseconds.
func latency(q float64) func(sample) float64 {
	return func(s sample) float64 { return s.Latencies().Quantile(q).Seconds() * 1000 }
}

// load returns a load of random keys on the targets. reads is the fraction of GETs.
func (b *bench) load(keys loadgen.Keys, reads float64, targets ...server) loadgen.Load {
	l := loadgen.Load{Connections: b.connections, Reads: reads, ValueBytes: b.valueBytes}
	for _, s := range targets {
		l.Targets = append(l.Targets, loadgen.Target{Address: s.address, Keys: keys})
	}
	return l
}

func (b *bench) runRound(r *row, duration time.Duration) sample {
	b.Helper()
	run := r.run
	if run == nil {
		run = r.load.Run
	}
	if r.prepare != nil {
		r.prepare()
	}

	syscallsBefore := b.syscalls(r)
	cpuBefore := b.cpuTime(r.servers)
	result, err := run(b.ctx, duration)
	b.must(err)
	b.must(result.Err)

	return sample{
		Result:        result,
		opsPerRequest: max(r.opsPerRequest, 1),
		cpu:           b.cpuTime(r.servers) - cpuBefore,
		clientCPU:     r.clientCPU,
		syscalls:      b.syscalls(r) - syscallsBefore,
		memory:        b.residentBytes(r.servers),
	}
}

// syscalls returns the number of read and write system calls that a row's servers have made so far, on sockets and
// files. Linux keeps no per-process count of other system calls.
func (b *bench) syscalls(r *row) int64 {
	if !r.countsSyscalls {
		return 0
	}
	return b.procSum(r.servers, "io", "syscr") + b.procSum(r.servers, "io", "syscw")
}

// takeTurns runs the rounds of the rows, alternately forwards and backwards, so that a drift in the machine's speed
// affects all of them alike.
func (b *bench) takeTurns(rows []*row) {
	b.Helper()
	for _, r := range rows {
		if r.prepare == nil { // otherwise the preparation warms up
			b.runRound(r, b.roundTime/4)
		}
	}

	order := slices.Clone(rows)
	for range b.rounds {
		for _, r := range order {
			r.samples = append(r.samples, b.runRound(r, b.roundTime))
		}
		slices.Reverse(order)
	}
}

// report runs the rows and prints them as a table.
func (b *bench) report(title string, rows ...*row) {
	b.Helper()
	b.takeTurns(rows)

	b.printf("\n%-44s%12s%9s%9s%9s%9s\n", title, "requests/s", "p50 ms", "p99 ms", "CPU us", "MB")
	for _, r := range rows {
		b.printf("%-44s%12.0f%9.2f%9.2f%9.1f%9.0f", r.name, r.median(rate), r.median(latency(0.50)), r.median(latency(0.99)),
			r.median(cpuPerOp), r.median(func(s sample) float64 { return float64(s.memory) / 1e6 }))
		if n := r.median(func(s sample) float64 { return float64(s.Failures()) }); n > 0 {
			b.printf("  %.0f REFUSED", n)
		}
		b.printf("\n")
	}
}

// values returns a metric for each round.
func (r *row) values(metric func(sample) float64) []float64 {
	values := make([]float64, len(r.samples))
	for i, s := range r.samples {
		values[i] = metric(s)
	}
	return values
}

func (r *row) median(metric func(sample) float64) float64 { return median(r.values(metric)) }

// ratio returns the median of the per-round ratios of a metric between r and other.
func (r *row) ratio(metric func(sample) float64, other *row) float64 {
	return medianRatio(r.values(metric), other.values(metric))
}

func medianRatio(numerators, denominators []float64) float64 {
	ratios := make([]float64, len(numerators))
	for i := range ratios {
		ratios[i] = numerators[i] / denominators[i]
	}
	return median(ratios)
}

// median returns the middle value, or the upper of the two middle ones.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[len(sorted)/2]
}

package main

import (
	"context"
	"time"

	"pipelinedht/cmd/dht/loadgen"
)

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

package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// server is a process whose costs are measured.
type server struct {
	address string // host:port
	pid     int
}

func servers(nodes ...*harness.Node) []server {
	all := make([]server, len(nodes))
	for i, n := range nodes {
		all[i] = server{n.Address(), n.PID()}
	}
	return all
}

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

// fill puts all keys through all servers, in batches.
func (b *bench) fill(keys loadgen.Keys, into ...server) {
	b.Helper()
	b.eachBatch(keys.Count(), func(batch, from, upto int) error {
		return b.putBatch(into[batch%len(into)], keys, from, upto, 0)
	})
}

// eachBatch puts so many keys together, or fewer if their values are large.
const (
	fillBatch = 1000
	fillBytes = 4 << 20
)

// eachBatch calls f with the number of each batch of so many keys, and its bounds. Eight run at a time.
func (b *bench) eachBatch(count int, f func(batch, from, upto int) error) {
	b.Helper()
	group, ctx := errgroup.WithContext(b.ctx)
	group.SetLimit(8)
	size := min(fillBatch, max(1, fillBytes/b.valueBytes))
	for from := 0; from < count && ctx.Err() == nil; from += size {
		group.Go(func() error { return f(from/size, from, min(from+size, count)) })
	}
	b.must(group.Wait())
}

// putBatch puts the keys of one batch, which live for ttl; 0: for ever.
func (b *bench) putBatch(into server, keys loadgen.Keys, from, upto int, ttl time.Duration) error {
	value := base64.RawStdEncoding.EncodeToString(loadgen.RandomValue(b.valueBytes))[:b.valueBytes]
	var lines bytes.Buffer
	for i := from; i < upto; i++ {
		fmt.Fprintf(&lines, `{"key":"%s","value":"%s"`, keys.Append(nil, i), value)
		if ttl > 0 {
			fmt.Fprintf(&lines, `,"ttl":%d`, ttl/time.Second)
		}
		lines.WriteString("}\n")
	}
	return b.postBatch(into, lines.Bytes())
}

// postBatch sends the lines of a batch. It is an error if one of them fails.
func (b *bench) postBatch(into server, lines []byte) error {
	request, err := http.NewRequestWithContext(b.ctx, "POST", "http://"+into.address+"/db", bytes.NewReader(lines))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/x-ndjson")
	request.Header.Set("Prefer", "return=minimal") // only lines that failed are answered
	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	failed, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || len(failed) > 0) {
		err = fmt.Errorf("a batch of %d bytes: %s, %.200s", len(lines), resp.Status, failed)
	}
	return err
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

// cpuTime returns the user and system time that the servers have used so far.
func (b *bench) cpuTime(all []server) (total time.Duration) {
	b.Helper()
	for _, s := range all {
		// This is the clock of clock_getcpuclockid(3). /proc has only hundredths of a second.
		var used unix.Timespec
		b.must(unix.ClockGettime(^int32(s.pid)<<3|2, &used))
		total += time.Duration(used.Nano())
	}
	return total
}

// memory returns the bytes of memory that the servers have in use.
func (b *bench) memory(all []server) (total int64) {
	b.Helper()
	for _, s := range all {
		pages, err := strconv.Atoi(strings.Fields(b.proc(s, "statm"))[1])
		b.must(err)
		total += int64(pages) * int64(os.Getpagesize())
	}
	return total
}

func (b *bench) proc(s server, file string) string {
	b.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", s.pid, file))
	b.must(err)
	return string(text)
}

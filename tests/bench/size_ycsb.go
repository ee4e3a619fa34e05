package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// workload is a workload of the Yahoo! Cloud Serving Benchmark (YCSB), with a key distribution.
type workload struct {
	name  string
	reads float64 // fraction of the requests
	scans bool    // reads are scans, and writes insert new keys
	skew  float64
}

// maxScanLength is the length of the longest scan. All lengths from 1 are equally likely.
const maxScanLength = 100

// clientsFor returns how many clients run a workload. Without the index, as in older releases, a scan takes as much
// CPU as a thousand GETs, and admission control would reject the requests of 64 clients.
func (s *sizeBench) clientsFor(w workload) int {
	if w.scans {
		return min(s.connections, 8)
	}
	return s.connections
}

// workloads returns YCSB's workloads A, B, C and E with Zipfian and with uniform keys, filtered by -rows. Workloads
// with fewer writes come first.
func (s *sizeBench) workloads() (all []workload) {
	for _, w := range []workload{{name: "C", reads: 1}, {name: "B", reads: 0.95}, {name: "E", reads: 0.95, scans: true}, {name: "A", reads: 0.5}} {
		all = append(all, workload{w.name + ", Zipfian", w.reads, w.scans, loadgen.YCSBSkew}, workload{w.name + ", uniform", w.reads, w.scans, 0})
	}
	return slices.DeleteFunc(all, func(w workload) bool { return !s.isSelected(w.name) })
}

// measureGet compares the CPU time of a uniform GET on standalone nodes of increasing size. A read from the device costs
// as much CPU as the rest of a GET. So it warms the page cache first, and reports the reads that still reach the device.
func measureGet(s *sizeBench) {
	var rows []*row
	var nodes []*harness.Node
	add := func(program string, size byteSize) {
		f := s.fixture(1, program, size)
		nodes = append(nodes, f.nodes...)
		rows = append(rows, s.ycsbRow(buildPrefix(program)+size.String(), workload{reads: 1}, f))
	}

	for _, size := range s.singleData {
		add("", size)
	}
	if s.otherProgram != "" {
		add(s.otherProgram, s.singleData[0])
	}

	s.warmPageCache(nodes...)
	before := s.procBytes(servers(nodes...), "io", "read_bytes")
	s.report("uniform GET, one node", rows...)

	s.printf("read from the device meanwhile: %v\n", s.procBytes(servers(nodes...), "io", "read_bytes")-before)
	s.printPeakMemory(nodes...)
	for _, r := range rows[1:] {
		s.printf("CPU of a GET, %s / %s: %.2f\n", r.name, rows[0].name, r.ratio(cpuPerOp, rows[0]))
	}
}

// measureSingle runs the workloads on the largest single node.
func measureSingle(s *sizeBench) {
	s.runWorkloads("one node", s.fixture(1, "", slices.Max(s.singleData)))
}

// measureYCSB runs the workloads on three nodes, each of which has all data. Requests go to any node.
func measureYCSB(s *sizeBench) { s.runWorkloads("three nodes", s.fixture(3, "", s.data)) }

func (s *sizeBench) runWorkloads(name string, f fixture) {
	var other fixture
	if s.otherProgram != "" && f.data.size() <= s.data { // duplicating a larger dataset would take too much disk
		other = s.fixture(len(f.nodes), s.otherProgram, f.data.size())
	}
	var bare *barePebble
	if s.pebble {
		bare = s.startPebble(f.data)
	}

	// Bare Pebble's files are not warmed. If both stores do not fit in the page cache, the comparison favours the nodes.
	s.warmPageCache(slices.Concat(f.nodes, other.nodes)...)
	for _, w := range s.workloads() {
		ours := s.ycsbRow(name, w, f)
		if other.nodes != nil {
			ours.baselines = append(ours.baselines, s.ycsbRow("other build", w, other))
		}
		if bare != nil {
			ours.baselines = append(ours.baselines, s.pebbleRow(w, bare))
		}

		s.report(fmt.Sprintf("YCSB %s, %v", w.name, f.data.size()), append(slices.Clone(ours.baselines), ours)...)
		for _, baseline := range ours.baselines {
			s.printf("CPU of a request, %s / %s: %.2f\n", ours.name, baseline.name, ours.ratio(cpuPerOp, baseline))
		}
	}
	s.printPeakMemory(f.nodes...)
}

// ycsbRow returns a row that runs w through all nodes.
func (s *sizeBench) ycsbRow(name string, w workload, f fixture) *row {
	all := servers(f.nodes...)
	r := &row{name: name, load: s.ycsbLoad(w, randomValueProtocol{}, f.data, all), servers: all}
	if w.scans {
		r.run = s.workloadRunner(w, f.data, s.clientsFor(w), func(ctx context.Context, client int, key string, value []byte) error {
			n := f.nodes[client%len(f.nodes)]
			if value != nil {
				return n.Put(key, string(value))
			}
			return scan(ctx, n, key, 1+rand.IntN(maxScanLength))
		})
	}
	return r
}

func (s *sizeBench) ycsbLoad(w workload, protocol loadgen.Protocol, keys loadgen.Keys, targets []server) loadgen.Load {
	l := s.load(scrambledKeys{keys}, w.reads, targets...)
	l.Protocol, l.Skew = protocol, w.skew
	return l
}

// scan reads up to the given number of records after key. A page may be short, so it follows the Link headers.
func scan(ctx context.Context, n *harness.Node, key string, records int) error {
	for after, more := key, true; more && records > 0; {
		resp, err := n.DoContext(ctx, "GET", fmt.Sprintf("/db?values&limit=%d&after=%s", records, url.QueryEscape(after)), nil)
		if err != nil {
			return err
		}
		records -= strings.Count(resp.Body, "\n")
		var link string
		link, _, more = strings.Cut(strings.TrimPrefix(resp.Header.Get("Link"), "<?"), ">")
		next, err := url.ParseQuery(link)
		if err != nil {
			return err
		}
		after = next.Get("after")
	}
	return nil
}

// workloadRunner returns a function that runs w in a closed loop. It is for operations that loadgen cannot send: scans
// and in-process calls. do executes one operation, and receives a nil value for a read.
func (s *sizeBench) workloadRunner(
	w workload, d dataset, clients int, do func(ctx context.Context, client int, key string, value []byte) error,
) func(context.Context, time.Duration) (*loadgen.Result, error) {
	keys := scrambledKeys{d}
	zipf := loadgen.NewZipf(d.Count(), w.skew)
	return func(ctx context.Context, duration time.Duration) (*loadgen.Result, error) {
		var wg sync.WaitGroup
		start := time.Now()
		tallies := make([]loadgen.Tally, clients)
		for client := range tallies {
			wg.Go(func() {
				t := &tallies[client]
				random := rand.New(rand.NewPCG(rand.Uint64(), 0))
				for sent := time.Now(); sent.Sub(start) < duration && t.Err == nil; sent = time.Now() {
					key := string(keys.Append(nil, zipf.Choose(random)))
					latencies := &t.Reads
					var value []byte
					if random.Float64() >= w.reads {
						value = loadgen.RandomValue(d.valueBytes)
						latencies = &t.Writes
						if w.scans {
							key = fmt.Sprintf("%s-%x", d.key(random.IntN(d.Count())), random.Uint32())
						}
					}

					t.Err = cmp.Or(ctx.Err(), do(ctx, client, key, value))
					latencies.Add(time.Since(sent))
				}
			})
		}
		wg.Wait()

		result := &loadgen.Result{Elapsed: time.Since(start)}
		for i := range tallies {
			result.Merge(&tallies[i])
		}
		return result, result.Err
	}
}

// scrambledKeys spreads the hot keys over the whole range, as YCSB does. Otherwise they would share their blocks.
type scrambledKeys struct{ loadgen.Keys }

// Append implements loadgen.Keys.
func (k scrambledKeys) Append(dst []byte, number int) []byte {
	const prime = 2654435761 // larger than any count, so the mapping is a permutation
	return k.Keys.Append(dst, number*prime%k.Count())
}

// randomValueProtocol is loadgen.HTTP with fresh random bytes in each value, because repeated values would compress.
type randomValueProtocol struct{}

// NewCodec implements loadgen.Protocol.
func (randomValueProtocol) NewCodec(keyBytes, valueBytes int) loadgen.Codec {
	return &randomValueCodec{loadgen.HTTP{}.NewCodec(keyBytes, valueBytes), valueBytes, rand.NewChaCha8([32]byte(loadgen.RandomValue(32)))}
}

type randomValueCodec struct {
	loadgen.Codec
	valueBytes int
	random     *rand.ChaCha8
}

// Request implements loadgen.Codec.
func (c *randomValueCodec) Request(op loadgen.Op, key []byte, nonce uint64) []byte {
	request := c.Codec.Request(op, key, nonce)
	if op == loadgen.Put {
		_, _ = c.random.Read(request[len(request)-c.valueBytes:]) // never fails
	}
	return request
}

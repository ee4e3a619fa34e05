package main

import (
	"encoding/base64"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// dataset is a set of numbered keys with incompressible values. A value is derived from its key, so every store
// gets the same data.
type dataset struct {
	loadgen.Keys
	prefix     string
	valueBytes int
}

// newDataset returns a dataset whose values add up to size. It has at least one key.
func newDataset(prefix string, size, value byteSize) dataset {
	return dataset{loadgen.Numbered(prefix, int(max(size/value, 1))), prefix, int(value)}
}

func (d dataset) key(number int) string { return string(d.Append(nil, number)) }

// recordBytes returns the size of one key with its value.
func (d dataset) recordBytes() byteSize { return byteSize(len(d.key(0)) + d.valueBytes) }

// size returns the bytes of all values.
func (d dataset) size() byteSize { return byteSize(d.Count()) * byteSize(d.valueBytes) }

// value returns a key's value, reusing the buffer dst.
func (d dataset) value(dst []byte, number int) []byte {
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], uint64(number))
	copy(seed[16:], d.prefix)
	dst = slices.Grow(dst[:0], d.valueBytes)[:d.valueBytes]
	var random rand.ChaCha8
	random.Seed(seed)
	_, _ = random.Read(dst) // never fails
	return dst
}

// appendBatch appends the NDJSON body of a batch that puts these keys.
func (d dataset) appendBatch(lines []byte, numbers []int) []byte {
	var value []byte
	lines = slices.Grow(lines, len(numbers)*(int(d.recordBytes())*4/3+32))
	for _, number := range numbers {
		value = d.value(value, number)
		lines = append(d.Append(append(lines, `{"key":"`...), number), `","value64":"`...)
		lines = append(base64.StdEncoding.AppendEncode(lines, value), "\"}\n"...)
	}
	return lines
}

// loadOrder returns all key numbers in a fixed pseudo-random order. Sorted keys would load faster, but would leave LSM
// levels that do not overlap, which makes reads unrealistically fast.
func (d dataset) loadOrder() []int { return rand.New(rand.NewPCG(1, 1)).Perm(d.Count()) }

// primaries returns the index in nodes of each partition's primary.
func (s *sizeBench) primaries(nodes []*harness.Node) []int {
	s.Helper()
	ring, err := harness.Settled(nodes)
	s.must(err)
	names, primaries := ring.Names(), make([]int, len(ring.Table))
	for p, row := range ring.Table {
		primaries[p] = slices.IndexFunc(nodes, func(n *harness.Node) bool { return n.Name == names[row.Primary] })
	}
	return primaries
}

// loadDataset loads a dataset in batches, each to the primary of its keys, and waits for the compactions.
func (s *sizeBench) loadDataset(d dataset, nodes ...*harness.Node) {
	s.Helper()
	const batchBytes, maxAttempts = 1 << 20, 10
	all := servers(nodes...)
	primaries := s.primaries(nodes)
	start := time.Now()
	cpu := s.cpuTime(all)
	written := s.procBytes(all, "io", "wchar")

	group, ctx := errgroup.WithContext(s.ctx)
	group.SetLimit(2 + 2*len(nodes))
	var retries atomic.Int64
	batches := make([][]int, len(nodes))
	send := func(to int) {
		numbers := batches[to]
		batches[to] = nil
		group.Go(func() error {
			lines := d.appendBatch(nil, numbers)
			err := s.postBatch(all[to], lines)
			for attempt := 1; err != nil && attempt < maxAttempts && ctx.Err() == nil; attempt++ { // retry on backpressure
				retries.Add(1)
				time.Sleep(time.Second)
				err = s.postBatch(all[to], lines)
			}
			return err
		})
	}

	for _, number := range d.loadOrder() {
		if ctx.Err() != nil {
			break
		}
		to := primaries[harness.PartitionOf(d.key(number), len(primaries))]
		batches[to] = append(batches[to], number)
		if len(batches[to]) >= min(preloadBatchKeys, batchBytes/d.valueBytes) {
			send(to)
		}
	}
	for to := range batches {
		if len(batches[to]) > 0 {
			send(to)
		}
	}

	s.must(group.Wait())
	s.awaitCompacted(all...)
	s.printf("\nloaded %v in values of %v into %v: %.0f s, %.0f s of CPU, %v written and sent, %d batches retried\n", d.size(), byteSize(d.valueBytes),
		harness.Names(nodes), time.Since(start).Seconds(), (s.cpuTime(all) - cpu).Seconds(), s.procBytes(all, "io", "wchar")-written, retries.Load())
}

package main

import (
	"math/rand/v2"

	"pipelinedht/cmd/dht/loadgen"
	"pipelinedht/tests/harness"
)

// measureGet compares the CPU time of a uniform GET on standalone nodes of increasing size. A read from the device costs
// as much CPU as the rest of a GET. So it warms the page cache first, and reports the reads that still reach the device.
func measureGet(s *sizeBench) {
	var rows []*row
	var nodes []*harness.Node
	add := func(program string, size byteSize) {
		f := s.fixture(1, program, size)
		nodes = append(nodes, f.nodes...)
		rows = append(rows, &row{name: buildPrefix(program) + size.String(), load: s.fixtureLoad(f, 1), servers: servers(f.nodes...)})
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

// fixtureLoad returns a load on the keys of f, through all its nodes. reads is the fraction of GETs.
func (s *sizeBench) fixtureLoad(f fixture, reads float64) loadgen.Load {
	l := s.load(scrambledKeys{f.data}, reads, servers(f.nodes...)...)
	l.Protocol = randomValueProtocol{}
	return l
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

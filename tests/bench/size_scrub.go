package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"pipelinedht/tests/harness"
)

// scrubDelay is when a node begins to scrub, after its start.
const scrubDelay = 10 * time.Second

// measureScrub compares clients while all three nodes scrub with the same clients afterwards. They only read, because
// compactions would replace the tables that the scrub has yet to visit.
func measureScrub(s *sizeBench) {
	f := s.fixture(3, "", s.data)
	clients := s.load(f.data, 1, servers(f.nodes...)...)
	for _, n := range f.nodes {
		s.must(n.Stop())
	}

	started := time.Now()
	for _, n := range f.nodes {
		n.Launch(n.Port)
	}
	s.must(s.awaitSettled(f.nodes))
	s.warmPageCache(f.nodes...)
	s.sampleFor(clients, scrubDelay) // this fills the block cache

	sampleRow := func(name string) *row {
		r := &row{name: name}
		for range s.rounds {
			r.samples = append(r.samples, s.sampleFor(clients, s.idleTime))
		}
		return r
	}
	during := sampleRow("during the scrub")
	if checkScrubbed(f.nodes[0], started) == nil {
		s.printf("\nthe scrub has ended before its row: give more -data, or a shorter -idle\n")
	}

	for _, n := range f.nodes {
		s.must(s.await("the scrub has ended", func() error { return checkScrubbed(n, started) }))
	}
	s.printf("\nscrub of %v: ended %.0f s after the start\n", f.data.size(), time.Since(started).Seconds())

	s.warmPageCache(f.nodes...)
	atRest := sampleRow("at rest")
	s.printf("%-44s%12s%9s  rate, p99 / those at rest\n", "GETs", "requests/s", "p99 ms")
	for _, r := range []*row{atRest, during} {
		p99 := latency(0.99)
		s.printf("%-44s%12.0f%9.2f  %.2f, %.2f\n", r.name, r.median(rate), r.median(p99), r.ratio(rate, atRest), r.ratio(p99, atRest))
	}
}

func checkScrubbed(n *harness.Node, since time.Time) error {
	at, err := n.Metric("dht_scrub_last_success_timestamp_seconds")
	if err == nil && int64(at) <= since.Unix() {
		return fmt.Errorf("%s still scrubs", n.Name)
	}
	return err
}

// measureRepair flips a bit in a table of a stopped node. It measures from the node's start until that table is gone.
func measureRepair(s *sizeBench) {
	nodes := s.fixture(3, "", s.data).nodes
	victim := nodes[2]
	s.must(victim.Stop())
	table := s.damageTable(victim)

	started := time.Now()
	victim.Restart()
	s.must(s.await("the damaged table is gone", func() error {
		if !victim.Running() {
			return harness.Permanent(fmt.Errorf("%s has exited", victim.Name))
		}
		if _, err := os.Stat(table); err == nil {
			return fmt.Errorf("%s exists", table)
		}
		return nil
	}))
	s.must(s.awaitSettled(nodes))
	took := time.Since(started)

	// A peer must have flushed as well, or a part of its data would be in its WAL.
	peer := nodes[0]
	s.must(peer.Stop())
	peer.Restart()
	s.must(s.awaitSettled(nodes))
	s.awaitCompacted(servers(nodes...)...)

	repaired, _ := s.diskInUse(victim.DataDir)
	whole, _ := s.diskInUse(peer.DataDir)
	s.printf("\none bad bit: healed %.0f s after the start; %v on disk; repaired / peer: %.2f\n", took.Seconds(), repaired, repaired.per(whole))
}

// damageTable flips a bit in the middle of the oldest table that is not tiny, which the scrub reaches soon.
func (s *sizeBench) damageTable(n *harness.Node) (path string) {
	s.Helper()
	tables, err := filepath.Glob(filepath.Join(n.DataDir, "store", "*.sst"))
	s.must(err)

	for _, path := range tables {
		content, err := os.ReadFile(path)
		s.must(err)
		if byteSize(len(content)) >= 200*kilobyte {
			content[len(content)/2] ^= 1
			s.must(os.WriteFile(path, content, 0o600))
			return path
		}
	}
	s.Fatalf("%s has only tiny tables", n.Name)
	return ""
}

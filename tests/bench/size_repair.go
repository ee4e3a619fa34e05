package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"pipelinedht/tests/harness"
)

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

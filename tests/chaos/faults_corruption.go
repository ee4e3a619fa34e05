package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// corruptionAdvice is part of the message that a node logs when it exits because of corruption that it cannot repair.
const corruptionAdvice = "start the node with the same --name"

var corruptionFaults = []fault{
	{"damage: flip a bit in a table", isScrubbedSoon, corruptSSTable},
}

func isScrubbedSoon(c *cluster) bool { return c.durable && c.size == "" }

// corruptSSTable flips a bit in one node's sstable, and checks that the node repairs it or reports that it cannot. The
// node is restarted, because startup begins the scrub that finds the corruption.
func corruptSSTable(s *faultState) {
	victim := s.randomMember()
	s.must(harness.PollEvery(retryInterval, settleTimeout, victim.checkScrubbed)) // a resumed scrub could skip the sstable
	s.must(s.awaitSettled())                                                      // repair needs the other replicas
	s.must(s.stop(victim))
	table := s.flipBitInLargestSSTable(victim)

	logged := len(victim.Log())
	s.must(victim.launch(victim.Port))
	s.must(harness.PollEvery(retryInterval, settleTimeout, func() error {
		if _, err := os.Stat(table); err == nil && victim.Running() && !victim.reportsIrreparableCorruption() {
			return fmt.Errorf("%s still has %s", victim.Name, table)
		}
		return nil
	}))

	s.sleep(3*time.Second, 4*time.Second) // the node may be about to exit
	keepsServing := victim.reportsIrreparableCorruption()
	if !keepsServing && victim.WaitReady(readyTimeout) == nil {
		s.log("%s has healed", victim.Name)
		victim.endFault()
		return
	}

	if !keepsServing && !strings.Contains(victim.Log()[logged:], corruptionAdvice) {
		s.must(fmt.Errorf("%s neither serves nor says what to do", victim.Name))
	}
	s.log("%s cannot heal, and starts empty", victim.Name)
	s.kill(victim)
	s.must(os.RemoveAll(victim.DataDir))
	s.must(s.restart(s.rng, victim))
}

func (m *member) reportsIrreparableCorruption() bool {
	value, err := m.Metric("dht_damage_irreparable")
	return err == nil && value == 1
}

// checkScrubbed returns an error unless the node has completed a scrub since it started.
func (m *member) checkScrubbed() error {
	started, startErr := m.Metric("process_start_time_seconds")
	scrubbed, scrubErr := m.Metric("dht_scrub_last_success_timestamp_seconds")
	if err := errors.Join(startErr, scrubErr); err != nil || scrubbed > started {
		return err
	}
	return fmt.Errorf("%s still scrubs", m.Name)
}

// flipBitInLargestSSTable corrupts m's largest sstable and returns its path. A cleanly stopped node has at least one
// sstable.
func (s *faultState) flipBitInLargestSSTable(m *member) (path string) {
	tables, err := filepath.Glob(filepath.Join(m.DataDir, "store", "*.sst"))
	s.must(err)

	var largest []byte
	for _, table := range tables {
		content, err := os.ReadFile(table)
		s.must(err)
		if len(content) > len(largest) {
			path, largest = table, content
		}
	}
	if path == "" {
		s.must(fmt.Errorf("%s has no table", m.Name))
	}

	const footerBytes = 64 // skip the footer, whose padding is never read
	offset := s.rng.IntN(len(largest) - footerBytes)
	largest[offset] ^= 1 << s.rng.IntN(8)
	s.log("byte %d of %d in %s", offset, len(largest), path)
	s.must(os.WriteFile(path, largest, 0o600))
	return path
}

package node

import (
	"fmt"
	"time"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
)

// reportLocksAfter is the age from which the status reports a lock. One that waits for a failover is gone by then.
const reportLocksAfter = 5 * time.Second

// stuckLocks describes the keys that transactions have locked and cannot release.
type stuckLocks struct {
	Keys       int       `json:"keys"`
	BlockReads bool      `json:"block_reads"` // at least one of them
	Example    stuckLock `json:"example"`
}

type stuckLock struct {
	Key       []byte        `json:"key"`
	Partition partition.ID  `json:"partition"`
	DecidedIn partition.ID  `json:"decided_in"`
	Age       time.Duration `json:"age"`
}

// stuckLocksOf returns the stuck locks at a node's primaries; nil if there are none.
func stuckLocksOf(s host.Status) *stuckLocks {
	l := s.OldestLock
	if l.Age < reportLocksAfter {
		return nil
	}
	example := stuckLock{Key: []byte(l.Key), Partition: l.Partition, DecidedIn: l.DecidedIn, Age: l.Age}
	return &stuckLocks{Keys: s.StuckLocks, BlockReads: l.BlocksReads, Example: example}
}

// takeStuckLocks moves the stuck locks out of the nodes' reports, and adds them up. The example is a key that the
// client may read, and preferably one whose lock stops reads.
func (s *Status) takeStuckLocks(mayRead func(key string) bool) {
	exampleBlocksReads := false
	for _, n := range s.Nodes {
		if n.NodeReport == nil || n.StuckLocks == nil {
			continue
		}
		locks := n.StuckLocks
		n.StuckLocks = nil
		s.locks.Keys += locks.Keys
		s.locks.BlockReads = s.locks.BlockReads || locks.BlockReads
		if !exampleBlocksReads && mayRead(string(locks.Example.Key)) {
			s.locks.Example, exampleBlocksReads = locks.Example, locks.BlockReads
		}
	}
}

// readsPhrase says which keys can be read while all partitions are served. It is the first half of a summary.
func (s *Status) readsPhrase() string {
	if s.locks.BlockReads {
		return "some locked keys cannot be read, and "
	}
	return "all keys can be read, but "
}

// locksSummary is the summary of a cluster whose only fault is its stuck locks.
func (s *Status) locksSummary() string {
	if s.locks.BlockReads {
		return "some locked keys cannot be read or written"
	}
	return "all keys can be read, but some locked keys cannot be written"
}

// reportStuckLocks counts the stuck locks, and names one.
func (s *Status) reportStuckLocks() {
	if s.locks.Keys == 0 {
		return
	}
	example := ""
	if l := s.locks.Example; l.Key != nil {
		example = fmt.Sprintf("; %.100q in partition %d has been locked for %s, and partition %d decides its transaction",
			l.Key, l.Partition, formatDuration(l.Age), l.DecidedIn)
	}
	s.addReason("%s locked by transactions that cannot finish until their partitions take writes%s",
		english.Count(s.locks.Keys, "key is", "keys are"), example)
}

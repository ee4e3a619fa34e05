package diagnosis

import (
	"fmt"
	"strings"

	"pipelinedht/cmd/internal/english"
)

// takeStuckLocks moves the stuck locks out of the nodes' reports, and adds them up. The example is a key that the
// client may read, and preferably one whose lock stops reads.
func (s *evaluation) takeStuckLocks(mayRead func(key string) bool) {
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
			s.locks.Example = locks.Example
			exampleBlocksReads = locks.BlockReads
		}
	}
}

// locksSummary is the summary of a cluster whose only fault is its stuck locks.
func (s *evaluation) locksSummary() string {
	if s.locks.BlockReads {
		return "some locked keys cannot be read or written"
	}
	return s.readsPhrase() + "some locked keys cannot be written"
}

// reportStuckLocks counts the stuck locks, and names one.
func (s *evaluation) reportStuckLocks() {
	if s.locks.Keys == 0 {
		return
	}
	example := ""
	if l := s.locks.Example; l.Key != nil {
		example = fmt.Sprintf("; %s in partition %d has been locked for %s, and partition %d decides whether its transaction commits",
			quoteKey(string(l.Key)), l.Partition, english.Duration(l.Age), l.DecidedIn)
	}
	s.addReason("%s locked by transactions that cannot finish until their partitions accept writes%s",
		english.Count(s.locks.Keys, "key is", "keys are"), example)
}

// quoteKey quotes a key for a reason or note. It escapes "; " and ": ", which displays treat as the start of a new line
// or of a command.
func quoteKey(key string) string {
	return strings.NewReplacer("; ", `;\x20`, ": ", `:\x20`).Replace(fmt.Sprintf("%.100q", key))
}

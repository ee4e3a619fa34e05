package diagnosis

import (
	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/status"
)

// countIrreparable counts the partitions whose only in-sync replica is corrupt.
func (s *evaluation) countIrreparable() (partitions int) {
	for _, n := range s.Nodes {
		if n.NodeReport != nil {
			partitions += n.Irreparable
		}
	}
	return partitions
}

// corruptionSummary describes the effect of irreparable partitions on clients.
func (s *evaluation) corruptionSummary() string {
	return s.partitionsPhrase(s.countIrreparable(), "is", "are") + " corrupt, so some keys may be unreadable"
}

func isBlockedByCorruption(n status.NodeStatus) bool {
	return n.NodeReport != nil && n.FileDamage == status.DamageBlocksWrites
}

// reportIrreparable reports corruption that needs an operator, even if the node is already unready for another reason.
func (s *evaluation) reportIrreparable(node *status.NodeStatus) {
	if node.Irreparable > 0 {
		s.addReason("%s has %s that no other node can repair: its log names the file; %s",
			node.Name, english.Count(node.Irreparable, "corrupt replica", "corrupt replicas"),
			remedy.Inspect.As("if the log shows a read error, restart the node; to salvage the data, see dht join --help"))
	}

	advice := remedy.Inspect.As("its log names the file; take a backup, and start any nodes that are down or add a node; " +
		"then restart the corrupt node; if the corruption remains, replace its disk, and keep the old disk until the cluster is healthy")
	switch node.FileDamage {
	case status.DamageBlocksWrites:
		s.addReason("%s takes no new values, because a corrupt file blocks its store: %s", node.Name, advice)
	case status.DamageIsPermanent:
		s.addReason("%s has a corrupt file that it cannot repair, and may not start again: %s", node.Name, advice)
	}
}

package diagnosis

import (
	"pipelinedht/cmd/internal/english"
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
	return s.partitionsPhrase(s.countIrreparable(), "is", "are") + " damaged, so some keys may be unreadable"
}

func isBlockedByCorruption(n status.NodeStatus) bool {
	return n.NodeReport != nil && n.FileDamage == status.DamageBlocksWrites
}

// reportIrreparable reports corruption that needs an operator, even if the node is already unready for another reason.
func (s *evaluation) reportIrreparable(node *status.NodeStatus) {
	if node.Irreparable > 0 {
		s.addReason("%s has %s that no other node can repair: its log names the file; "+
			"restart it if that was a read error; to salvage the data, see dht join --help",
			node.Name, english.Count(node.Irreparable, "damaged replica", "damaged replicas"))
	}

	const advice = "its log names the file; take a backup, start the nodes that are down or add one, " +
		"and then restart it; if the damage stays, replace its disk, and keep the old disk until the cluster is healthy"
	switch node.FileDamage {
	case status.DamageBlocksWrites:
		s.addReason("%s takes no new values, because a damaged file blocks its store: %s", node.Name, advice)
	case status.DamageIsPermanent:
		s.addReason("%s has a damaged file that it cannot repair, and may not start again: %s", node.Name, advice)
	}
}

package fsm

import "pipelinedht/partition"

// Raft does not store its commit index, so a restarted node has forgotten which entries after its snapshot it had applied.
// If the other nodes were restored from old images, their leader could silently replace those entries. Partition terms are
// ring versions, so they would repeat, and this node's writes would be mistaken for other writes with the same entry IDs.
//
// The node therefore finds an entry in its stored log that is certainly committed, and checks that it arrives at the same
// map again. Until then, that map represents the node in comparisons, even if it never finds a leader.

// knownCommit finds the latest stored map that is certainly committed. Three kinds qualify: the snapshot, the map with
// Config.AppliedVersion, and the first map that lists this node, because a leader replicates only to nodes in its map.
type knownCommit struct {
	self           partition.NodeID
	appliedVersion partition.Version

	digest  *digest // nil if no map qualifies
	version partition.Version
}

// visit is called with each stored map, in log order.
func (k *knownCommit) visit(index uint64, m *partition.Map) {
	if !m.HasPeer(k.self) {
		return
	}
	if k.digest == nil || (m.Version == k.appliedVersion && m.Version > k.version) {
		k.digest = digestOf(m, []mapChecksum{{index, checksumOf(m)}})
		k.version = m.Version
	}
}

// checkKnownCommitLocked verifies that the log still leads to a map that this node knew to be committed before it
// restarted (m.knownCommit). The check ends once the node has caught up with that map.
//
// After a conflict, the machine publishes no more maps, so the replicas never act on the replaced log. It also inverts
// the checksums that it reports, so that all other nodes contradict this node, which then fences itself.
func (m *machine) checkKnownCommitLocked() {
	if m.knownCommit == nil {
		return
	}

	applied := digestOf(m.state.Map, m.checksums)
	m.lostCommit = compareDigests(applied, m.knownCommit) == conflict
	if m.lostCommit || applied.appliedIndex() >= m.knownCommit.appliedIndex() {
		m.knownCommit = nil
	}
}

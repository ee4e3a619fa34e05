package fsm

import (
	"slices"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
)

// Raft does not store its commit index, so a restarted node has forgotten which entries after its snapshot it had applied.
// If the other nodes were restored from old images, their leader could silently replace those entries. Partition terms are
// ring versions, so they would repeat, and this node's writes would be mistaken for other writes with the same entry IDs.
//
// The node therefore finds an entry in its stored log that is certainly committed, and lets no leader replace its log up
// to there. Until the node has applied that entry again, it uses the entry's map in comparisons.

// knownCommit finds the latest stored map that is certainly committed. Three kinds qualify: the snapshot, the map with
// Config.AppliedVersion, and the first map that lists this node, because a leader replicates only to nodes in its map.
type knownCommit struct {
	self           partition.NodeID
	appliedVersion partition.RingVersion

	digest *digest // nil if no map qualifies
}

// visit is called with each stored map, in log order.
func (k *knownCommit) visit(index uint64, m *partition.Map) {
	if !m.HasPeer(k.self) {
		return
	}
	if k.digest == nil || (m.Version == k.appliedVersion && m.Version > k.digest.Version) {
		k.digest = digestOf(m, []mapChecksum{{index, checksumOf(m)}})
	}
}

// replacesKnownCommit reports whether appending the entries would replace a stored entry that is known to be committed.
func (g *guardedMachine) replacesKnownCommit(entries []*raft.Log) bool {
	known := g.knownCommit.Load()
	return known != nil && slices.ContainsFunc(entries, func(entry *raft.Log) bool {
		var stored raft.Log
		return entry.Index <= known.appliedIndex() && g.log.GetLog(entry.Index, &stored) == nil && stored.Term != entry.Term
	})
}

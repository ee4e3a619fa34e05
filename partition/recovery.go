package partition

import "slices"

// RecoveryLevel records in the map which keys a cluster may still receive: Map.Recovery and Peer.BringsKeys.
const RecoveryLevel Level = 14

// SurvivorsLevel adds Recovery.Survivors.
const SurvivorsLevel Level = 15

// Recovery describes a cluster that is rebuilt from the survivors of a quorum loss. A survivor has only some partitions,
// so the cluster must not call the other partitions' keys missing while a further survivor may bring them. A Recovery
// is never edited in place.
type Recovery struct {
	From       ClusterID `json:"from"`       // the cluster that lost its quorum
	Partitions int       `json:"partitions"` // the partition count of From, which may differ from this cluster's
	// Lacking lists the partitions of From of which no survivor has brought an in-sync replica, in ascending order.
	Lacking []ID `json:"lacking,omitempty"`
	// Accepted is true once an operator has accepted the loss of the lacking partitions, which are then served.
	Accepted bool `json:"accepted,omitempty"`
	// Survivors has the addresses of the members of From that were running at the recovery, where the status looks for other
	// recovered clusters. It is cleared once all are peers of this cluster, or an operator has accepted the loss.
	Survivors []string `json:"survivors,omitempty"`
}

// IsWaiting reports whether the cluster refuses some keys until another survivor has joined. r may be nil.
func (r *Recovery) IsWaiting() bool { return r != nil && !r.Accepted && len(r.Lacking) > 0 }

// Lacks reports whether key belongs to a lacking partition.
func (r *Recovery) Lacks(key []byte) bool {
	_, found := slices.BinarySearch(r.Lacking, Of(key, r.Partitions))
	return found
}

// AwaitedImporter returns a peer, other than except, that is still importing keys which the cluster may lack. Until the
// import ends, a key that looks missing may exist. A peer that was removed imports nothing more.
func (m *Map) AwaitedImporter(except NodeID) (Peer, bool) {
	for i := range m.Peers {
		if p := &m.Peers[i]; p.State != Leaving && p.ID != except && (p.BringsKeys || m.hasResetDuringImport(p)) {
			return *p, true
		}
	}
	return Peer{}, false
}

// hasResetDuringImport reports whether a partition may have restarted empty while p was importing. If p is a returning node,
// it then imports its old keys of that partition, which it did not announce when it joined. The map does not say which
// importers are returning nodes, so the result also holds for an empty joiner, and after a restart for any earlier reset.
func (m *Map) hasResetDuringImport(p *Peer) bool {
	joinedAt := p.UpAt
	if p.Incarnation > 1 { // a restart has overwritten UpAt
		joinedAt = 0
	}
	return p.Importing && m.LastResetAt() > joinedAt
}

// LastResetAt returns the latest ring version at which a partition restarted empty, or 0 if none has.
func (m *Map) LastResetAt() (version RingVersion) {
	for i := range m.Rows {
		version = max(version, m.Rows[i].ResetAt)
	}
	return version
}

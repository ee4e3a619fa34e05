package datadir

import (
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// UnusedSettings reports whether the data directory proves that the node has never had a key or a peer, and if so
// returns its cluster's settings. After a read error, isUnused is false. Raft must not be open.
func UnusedSettings(dataDir string, store *storage.Store, s State) (_ partition.Settings, isUnused bool) {
	r := s.Membership
	isFirstCluster := r.Bootstrap != nil && !r.Bootstrap.Left && !s.Legacy
	isChanging := s.Join != nil || s.Merge != nil || s.Leave != nil
	if !isFirstCluster || isChanging || mayHaveEntries(store, r.Generation) {
		return partition.Settings{}, false
	}

	dir := RaftDir(dataDir, r.Generation)
	if found, err := fsm.Exists(dir); err != nil || !found {
		return r.Settings, err == nil && !r.HasRaft
	}
	raft, err := fsm.InspectDirectory(dir, r.Cluster, r.Node)
	if err != nil || raft.Map == nil {
		return partition.Settings{}, false
	}
	return raft.Map.Settings, len(raft.Map.Peers) == 1 && raft.FormerPeers == 0
}

// mayHaveEntries reports whether any replica was ever written to, or is too corrupt to tell.
func mayHaveEntries(store *storage.Store, g storage.Generation) bool {
	replicas, err := store.Replicas(g)
	for _, r := range replicas {
		if r.Position.Last.Seq > 0 || r.Position.Missing != nil {
			return true
		}
	}
	return err != nil
}

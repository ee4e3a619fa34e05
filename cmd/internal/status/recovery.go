package status

import "pipelinedht/partition"

// Recovery is the body of GET /dht/recover: what a node would keep if it were recovered from permanent quorum loss.
type Recovery struct {
	Name    string              `json:"name"`
	Cluster partition.ClusterID `json:"cluster"` // the cluster that would be abandoned
	Peers   []partition.Peer    `json:"peers"`   // including this node, unless it was removed
	// Version is the node's newest ring version. RaftTerm and RaftIndex identify its last Raft entry. The node with the
	// highest term, and then index, has the newest state.
	Version   partition.RingVersion `json:"version"`
	RaftTerm  uint64                `json:"raft_term"`
	RaftIndex uint64                `json:"raft_index"`

	Partitions int `json:"partitions"`
	// Missing lists the partitions for which the node has no replica or an incomplete one, and so keeps nothing.
	Missing []partition.ID `json:"missing"`
	// Stale are the partitions whose replica is kept but was out of sync, so it may lack writes and deletes.
	Stale []partition.ID `json:"stale"`
	// AbortedWrites counts the transactional writes that this node would abort, because it does not know whether they
	// committed. Their keys appear only in the log, because the client may not be allowed to read them.
	AbortedWrites int `json:"aborted_writes,omitempty"`
}

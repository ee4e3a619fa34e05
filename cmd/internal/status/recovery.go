package status

import "pipelinedht/partition"

// Recovery is the body of GET /dht/recover: what a node would keep if it were recovered from permanent quorum loss.
type Recovery struct {
	Name    string              `json:"name"`
	Cluster partition.ClusterID `json:"cluster"` // the one that is abandoned
	Peers   []partition.Peer    `json:"peers"`   // including this node, unless it was removed
	// Version belongs to the newest map that this node knows, and RaftTerm and RaftIndex to its last entry.
	// Of several nodes, the one with the higher term, then index, knows more.
	Version   partition.Version `json:"version"`
	RaftTerm  uint64            `json:"raft_term"`
	RaftIndex uint64            `json:"raft_index"`

	Partitions int `json:"partitions"`
	// Missing are the partitions of which nothing is kept: the node has no data, or an incomplete replica.
	Missing []partition.ID `json:"missing"`
	// Stale are the partitions whose replica is kept but was out of sync, so it may lack writes and deletes.
	Stale []partition.ID `json:"stale"`
	// AbortedWrites counts the writes of transactions that this node gives up, because it does not have their decision.
	// The log names their keys, which the client may not be allowed to read.
	AbortedWrites int `json:"aborted_writes,omitempty"`
}

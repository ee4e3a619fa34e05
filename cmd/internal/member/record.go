package member

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// Record is the durable state of a membership.
type Record struct {
	Generation  storage.Generation    `json:"generation"` // of the replicas in the store; also numbers the Raft directory
	Node        partition.NodeID      `json:"node"`
	Cluster     partition.ClusterID   `json:"cluster"`
	Incarnation partition.Incarnation `json:"incarnation"` // of the last start; raised before anything is sent
	// HasRaft is true once the Raft directory has been used. If the directory is gone after that, the node has lost its
	// votes and must not continue under this ID.
	HasRaft  bool               `json:"has_raft,omitempty"`
	Settings partition.Settings `json:"settings"` // of the cluster, when the membership began
	// Ordered is true if an operator has explicitly made the node join this cluster, or stay standalone. It overrides
	// --join.
	Ordered bool `json:"ordered,omitempty"`
	// Bootstrap is set if this node has bootstrapped the cluster.
	Bootstrap *Bootstrap `json:"bootstrap,omitempty"`
}

// RaiseIncarnation picks the incarnation for a new start. It follows the raw wall clock, because the data directory may
// have been rolled back, and the node may have used higher incarnations since. If it reused one, its new operations
// would be taken for retries of old ones, and would not be executed.
func (r *Record) RaiseIncarnation() {
	r.Incarnation = max(r.Incarnation+1, partition.Incarnation(time.Now().UnixMilli()))
}

// Bootstrap is the initial state of a cluster of one.
type Bootstrap struct {
	Stamp partition.Stamp `json:"stamp"` // all versions that the cluster assigns are above it
	// Left is true if the node has left another cluster, and may have kept replicas. Deletes then write tombstones, so
	// that they take effect if the node rejoins that cluster.
	Left bool `json:"left,omitempty"`
	// Version is the last ring version of that cluster that the node knows, and Node its ID there. See PrepareRejoin.
	Version partition.Version `json:"version,omitempty"`
	Node    partition.NodeID  `json:"node,omitempty"`
	// HalfMerged is the cluster that the node left during its merge. Any of its keys may be there.
	HalfMerged partition.ClusterID `json:"half_imported,omitempty"`
}

package member

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

type Record struct {
	Generation  storage.Generation    `json:"generation"` // of the copies in the store; also numbers the Raft directory
	Node        partition.NodeID      `json:"node"`
	Cluster     partition.ClusterID   `json:"cluster"`
	Incarnation partition.Incarnation `json:"incarnation"` // of the last start; raised before anything is sent
	// HasRaft is true if the Raft directory has been used. If the directory is gone, the node has forgotten
	// its votes and must not go on under this id.
	HasRaft  bool               `json:"has_raft,omitempty"`
	Settings partition.Settings `json:"settings"` // of the cluster, when the membership began
	// Ordered is true if an operator told the node to join this cluster, or to stay alone in it. That counts
	// more than --join.
	Ordered bool `json:"ordered,omitempty"`
	// Bootstrap is set if the cluster began with this node.
	Bootstrap *Bootstrap `json:"bootstrap,omitempty"`
}

// StartAgain raises the incarnation. It goes by the time of day, because the directory may have been put back
// to an earlier moment. After that moment, the node may have used higher incarnations, and it must not use
// them again. Otherwise its new operations would be taken for the old ones, and would not be carried out.
func (r *Record) StartAgain() {
	r.Incarnation = max(r.Incarnation+1, partition.Incarnation(time.Now().UnixMilli()))
}

// Bootstrap says what a cluster of one begins with.
type Bootstrap struct {
	Stamp partition.Stamp `json:"stamp"` // all versions that the cluster gives are above it
	// Left is true if the node has left another cluster, and may have kept copies. Deletes then leave
	// tombstones, so that they count when the node joins that cluster again.
	Left bool `json:"left,omitempty"`
	// Version is of the last map of that cluster that the node knows, and Node its id there. See AdmitLost.
	Version partition.Version `json:"version,omitempty"`
	Node    partition.NodeID  `json:"node,omitempty"`
	// HalfImported is the cluster that the node left during its import. Any of its keys may be there.
	HalfImported partition.ClusterID `json:"half_imported,omitempty"`
}

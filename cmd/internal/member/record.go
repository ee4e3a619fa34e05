package member

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// Record is the durable state of a node's membership in one cluster.
type Record struct {
	Generation  storage.Generation    `json:"generation"` // identifies the membership's replicas and Raft directory
	Node        partition.NodeID      `json:"node"`
	Cluster     partition.ClusterID   `json:"cluster"`
	Incarnation partition.Incarnation `json:"incarnation"` // identifies the latest start; raised before anything is sent
	// HasRaft is true once the Raft directory has been used. If the directory is gone after that, the node has lost its
	// votes and must not continue under this ID.
	HasRaft  bool               `json:"has_raft,omitempty"`
	Settings partition.Settings `json:"settings"` // the cluster's settings when the membership began
	// Ordered is true if an operator has explicitly made the node join this cluster, or stay standalone. It overrides
	// --join.
	Ordered bool `json:"ordered,omitempty"`
	// Bootstrap is set if this node has bootstrapped the cluster.
	Bootstrap *Bootstrap `json:"bootstrap,omitempty"`
}

// RaiseIncarnation picks a higher incarnation, the number that identifies this start of the node. It uses the wall
// clock, because a rolled-back data directory does not record the latest incarnations. If the node reused an
// incarnation, its new operations would be mistaken for retries, and not executed.
func (r *Record) RaiseIncarnation() {
	r.Incarnation = max(r.Incarnation+1, partition.Incarnation(time.Now().UnixMilli()))
}

// Bootstrap is the initial state of a cluster of one.
type Bootstrap struct {
	Timestamp partition.Timestamp `json:"stamp"` // all versions that the cluster assigns are above it
	// Left is true if the node has left another cluster, and may have kept replicas. Deletes then write tombstones, so
	// that they take effect if the node rejoins that cluster.
	Left bool `json:"left,omitempty"`
	// Version is the former cluster's last known ring version, and Node is this node's ID in that cluster. See
	// PrepareRejoin.
	Version partition.RingVersion `json:"version,omitempty"`
	Node    partition.NodeID      `json:"node,omitempty"`
	// Removed is true if the former cluster had removed this node, which may therefore have keys that the cluster lost.
	Removed bool `json:"removed,omitempty"`
	// Reset lists the partitions that had restarted empty at Version, since this node last wrote to their replicas.
	Reset []partition.ID `json:"reset,omitempty"`
	// HalfMerged is set if the node left a cluster before it had finished merging its keys. That cluster may have any
	// of the keys.
	HalfMerged partition.ClusterID `json:"half_imported,omitempty"`
	// Recovery is set if the cluster was created by dht raft recover.
	Recovery *partition.Recovery `json:"recovery,omitempty"`
}

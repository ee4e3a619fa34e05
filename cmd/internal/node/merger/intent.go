package merger

import (
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// Intent describes a merge in progress: the records of an old generation are being written into the current cluster.
// The node stores it, so that the merge resumes after a restart.
type Intent struct {
	From       storage.Generation  `json:"from"`
	Partitions int                 `json:"partitions"` // of the old generation
	Stamp      partition.Stamp     `json:"stamp"`      // S: later writes of the cluster get higher versions
	Cluster    partition.ClusterID `json:"cluster"`    // that was joined; see Fate for the records that came from it
	// TimeAhead is how many microseconds the old cluster's TTL clock was ahead of this node's trusted wall clock. The
	// old values expire by that TTL clock.
	TimeAhead int64 `json:"time_ahead,omitempty"`
	// Announced is true while the partition map lists this node as merging. Deletes then leave tombstones until the
	// merge is done. It is false once the node has left that cluster, and finishes the merge into its own.
	Announced bool `json:"announced"`
	// Deletes is true if an earlier merge into that cluster was not finished. Keys that this node has deleted since
	// may be there, so its tombstones are merged too.
	Deletes bool `json:"deletes,omitempty"`
	// Version is the cluster's ring version at the join; 0 if an earlier release started the merge.
	Version partition.Version `json:"version,omitempty"`
}

// Fate is what has become of a partition's data in the cluster since the join. It decides about the records that once
// came from that cluster. Merging them would resurrect deleted keys, so they are skipped. But if the cluster loses
// the partition, they are all that is left of it.
type Fate uint8

const (
	Intact    Fate = iota // an in-sync replica is up: skip the records
	Undecided             // all in-sync replicas are down: keep the records, and wait
	GivenUp               // the partition was declared lost and restarted empty: merge the records
)

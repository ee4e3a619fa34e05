package merger

import (
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// Intent describes a merge in progress: the records that the node had before a join are being written into the current
// cluster. The node stores it, so that the merge resumes after a restart.
type Intent struct {
	From       storage.Generation  `json:"from"`
	Partitions int                 `json:"partitions"` // the partition count of the node's former cluster
	Timestamp  partition.Timestamp `json:"stamp"`      // the join's timestamp; later writes get higher ones
	Cluster    partition.ClusterID `json:"cluster"`    // the cluster that was joined
	// TimeAhead is how many microseconds the old cluster's TTL clock was ahead of this node's trusted wall clock. The
	// old values expire by that TTL clock.
	TimeAhead int64 `json:"time_ahead,omitempty"`
	// Announced is true while the partition map lists this node as importing, which makes deletes leave tombstones. It
	// becomes false if the node leaves that cluster, and must finish the merge into its own single-node cluster.
	Announced bool `json:"announced"`
	// Deletes means that tombstones are merged too. It is set if an earlier merge into Cluster was left unfinished, so
	// that the cluster may have keys that this node has since deleted.
	Deletes bool `json:"deletes,omitempty"`
	// Version is the cluster's ring version at the join; 0 if an earlier release started the merge.
	Version partition.RingVersion `json:"version,omitempty"`
	// Recovery is what the node reports to Cluster at the end of the merge: see fsm.ImportDone. It may be nil.
	Recovery *partition.Recovery `json:"recovery,omitempty"`
}

// Fate says whether the cluster still has the data that a partition held at the join. It matters for records that a
// rejoining node originally got from that cluster. They are normally skipped, because merging them would resurrect
// deleted keys. But if the cluster has lost the partition, they are its only remaining data.
type Fate uint8

const (
	Intact    Fate = iota // an in-sync replica is up: skip the records
	Undecided             // all in-sync replicas are down, or an unclean election is open: keep the records, and wait
	GivenUp               // the partition was declared lost and restarted empty: merge the records
)

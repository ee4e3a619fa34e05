package node

import (
	"fmt"
	"time"

	"pipelinedht/cmd/internal/importer"
)

// MergeReport describes a join by discovery in which both sides had values for some keys. No operator has seen its
// result, so the status shows it for as long as the node runs.
type MergeReport struct {
	At       time.Time `json:"at"`
	Replaced int       `json:"replaced"` // values of the cluster that this node's have replaced
	Dropped  int       `json:"dropped"`  // values of this node that had a later write in the cluster
}

// recordMerge records the conflicts of a join by discovery, if it had any.
func (n *Node) recordMerge(counts importer.Counts) {
	if counts.Replaced+counts.Lost == 0 {
		return
	}
	n.lastMerge.Store(&MergeReport{At: time.Now(), Replaced: counts.Replaced, Dropped: counts.Lost})
	n.log.Warn("this node and its cluster had different values for some keys, and the later write has won",
		"replaced_in_cluster", counts.Replaced, "dropped_here", counts.Lost)
}

// note is the sentence for Status.Notes.
func (m *MergeReport) note(node string) string {
	return fmt.Sprintf("%s merged its own data into the cluster at %s, and the later write of each key won: it replaced %d of "+
		"the cluster's values, and dropped %d of its own; --bootstrap-expect keeps a node from serving alone",
		node, m.At.UTC().Format(time.RFC3339), m.Replaced, m.Dropped)
}

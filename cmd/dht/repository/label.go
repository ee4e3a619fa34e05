package repository

import (
	"fmt"
	"slices"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/excerpt"
)

// A recovery drill on copied data directories has production's cluster ID but a different label, and must not add
// points to production's repository. A new label alone does not prove a drill, because production may be relabelled. So
// a backup is rejected only if its cluster also lacks history up to the latest point.
//
// A copy taken after that point is accepted with a warning, because it is indistinguishable from production restarted
// with a new label. Labels seen before are always accepted, so that such a copy cannot lock production out.

// checkLabel rejects a backup that appears to come from a recovery drill: the cluster's label is new to the repository,
// and the cluster lacks history up to the latest restore point.
func (p *plan) checkLabel(cut *client.Cut) error {
	former := p.labelBefore(cut.Label)
	if p.Full || former == "" || lossBetween(p.latest, cut) == "" {
		return nil
	}
	return fmt.Errorf("%w: this cluster may be a copy made for a drill: its cluster label is %q instead of %q, "+
		"and its history does not continue from the latest restore point. Give it a separate repository. "+
		"Only if it replaces the original deployment, add --full",
		ErrMismatch, excerpt.Of(cut.Label), excerpt.Of(former))
}

// labelBefore detects a change of the cluster label. If label is new to the repository, it returns the last label that
// the repository recorded. Otherwise it returns "".
func (p *plan) labelBefore(label string) string {
	if p.latest == nil || label == "" {
		return ""
	}
	known := p.latest.Labels
	if len(known) == 0 || slices.Contains(known, label) {
		return ""
	}
	return known[len(known)-1]
}

// labelsWith returns the cluster labels to record in the next restore point: all labels seen so far, plus label if it
// is new.
func (p *plan) labelsWith(label string) (labels []string) {
	if p.latest != nil {
		labels = slices.Clone(p.latest.Labels)
	}
	if label == "" || slices.Contains(labels, label) {
		return labels
	}
	return append(labels, label)
}

package repository

import (
	"fmt"
	"slices"

	"pipelinedht/httpapi/client"
	"pipelinedht/partition/excerpt"
)

// A drill on copied data directories has the cluster ID of production, and another label. But production may change its
// label too. What tells them apart is that the copy lacks the history up to the latest point.
//
// A copy that is newer than that point passes with a warning, since it equals production after a full stop and a start
// with a new label. It must not lock production out, so a known label is always accepted.

// checkLabel keeps a drill from becoming the latest point.
func (p *plan) checkLabel(cut *client.Cut) error {
	former := p.labelBefore(cut.Label)
	if p.Full || former == "" || lossBetween(p.latest, cut) == "" {
		return nil
	}
	return fmt.Errorf("%w: this may be a drill: its cluster label is %q instead of %q, and it does not continue the latest point. "+
		"Give it a repository of its own. Only if it replaces that deployment, add --full",
		ErrMismatch, excerpt.Of(cut.Label), excerpt.Of(former))
}

// labelBefore returns the newest label of the earlier points, if none of them has this one. Otherwise it returns "".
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

// labelsWith returns manifest.Labels for the next point.
func (p *plan) labelsWith(label string) (labels []string) {
	if p.latest != nil {
		labels = slices.Clone(p.latest.Labels)
	}
	if label == "" || slices.Contains(labels, label) {
		return labels
	}
	return append(labels, label)
}

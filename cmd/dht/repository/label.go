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
// A copy that is newer than that point passes. It must not lock production out, so a known label is always accepted.

// checkLabel keeps a drill from becoming the latest point.
func (p *plan) checkLabel(cut *client.Cut) error {
	known := p.latest.Labels
	isOtherLabel := cut.Label != "" && len(known) > 0 && !slices.Contains(known, cut.Label)
	if p.Full || !isOtherLabel || lossBetween(p.latest, cut) == "" {
		return nil
	}
	return fmt.Errorf("%w: this may be a drill: its cluster label is %q instead of %q, and it does not continue the latest point. "+
		"Give it a repository of its own. Only if it replaces that deployment, add --full",
		ErrMismatch, excerpt.Of(cut.Label), excerpt.Of(known[len(known)-1]))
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

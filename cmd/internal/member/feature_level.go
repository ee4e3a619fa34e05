package member

import (
	"errors"
	"strings"

	"pipelinedht/partition"
)

// levelError is a partition.ErrUnavailable that is an errors.ErrUnsupported as well.
type levelError string

func (e levelError) Error() string   { return partition.ErrUnavailable.Error() + ": " + string(e) }
func (e levelError) Unwrap() []error { return []error{partition.ErrUnavailable, errors.ErrUnsupported} }

// CheckLevel returns partition.ErrUnavailable if the cluster has not reached a feature level. The error names
// the nodes that hold it back.
func CheckLevel(m *partition.Map, level partition.Level) error {
	if m.Level >= level {
		return nil
	}
	var older []string
	for _, p := range m.Peers {
		if p.Level < level {
			older = append(older, p.Name)
		}
	}
	if len(older) == 1 {
		return levelError("node " + older[0] + " has an older release, which cannot do this: upgrade it first")
	}
	return levelError("the nodes " + strings.Join(older, ", ") + " have an older release, which cannot do this: upgrade them first")
}

// reportAfterUpgrade reports the node's zone and weight again when the cluster reaches the feature levels that have
// them. That may be long after the start.
func (mb *Member) reportAfterUpgrade() {
	for _, level := range []partition.Level{partition.ZoneLevel, partition.CapacityLevel} {
		_, err := mb.Raft.WaitFor(mb.ctx, func(m *partition.Map) bool { return m.Level >= level })
		if err == nil {
			err = mb.Raft.Up(mb.ctx)
		}
		if err != nil && mb.ctx.Err() == nil {
			mb.Log.Warn("cannot report the node's zone and weight to the cluster", "error", err)
		}
	}
}

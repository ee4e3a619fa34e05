package member

import "pipelinedht/partition"

// reportAfterUpgrade reports the node's zone and weight again when the cluster reaches the feature levels that support
// them. Earlier reports are ignored, and the upgrade may finish long after this node starts.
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

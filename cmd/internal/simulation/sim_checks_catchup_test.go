package simulation

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// replicaOf names a node's replica of a partition.
type replicaOf struct {
	node      string
	partition partition.ID
}

// noteReplicas returns a check for the end of a world: a node that has only been away must have caught up by deltas. At
// 100 GB a snapshot for each restart would take hours, but in a world it is as quick as a delta. It shows as a new slot.
func (v *invariants) noteReplicas(members []string) (check func()) {
	c := v.load.c
	before := c.slotsWithEntries(members)
	return func() {
		if v.mayNeedSnapshots() {
			return
		}

		after := c.slotsWithEntries(members)
		v.mu.Lock()
		defer v.mu.Unlock()

		for replica, slot := range after {
			if first, ok := before[replica]; ok && slot != first && !v.mayBeCopied[replica.partition] {
				c.t.Errorf("check of catch-up: %s has got a snapshot of partition %d, want deltas only", replica.node, replica.partition)
				return
			}
		}
	}
}

// justifiesSnapshot reports whether a replica may need one after this change of its partition. If a node leaves the target,
// it deletes its replica. If two replicas are away, the first to return lacks the compacted log, and may then be primary.
func justifiesSnapshot(before, after partition.Row) bool {
	hasLeft := func(id partition.NodeID) bool { return !slices.Contains(after.Target, id) }
	return slices.ContainsFunc(before.Target, hasLeft) || len(after.Target)-len(after.InSync) > 1
}

// slotsWithEntries omits the replicas with an empty log, which no delta can follow.
func (c *cluster) slotsWithEntries(members []string) map[replicaOf]storage.Slot {
	slots := make(map[replicaOf]storage.Slot)
	for _, name := range members {
		for _, r := range c.storedReplicas(name) {
			if r.Position.Commit > 0 {
				slots[replicaOf{name, r.Partition}] = r.Slot
			}
		}
	}
	return slots
}

// mayNeedSnapshots reports whether replicas have moved or lost data. Thousands of sessions may also overflow a compacted log.
func (v *invariants) mayNeedSnapshots() bool {
	return v.world.churn || v.world.sessions || slices.ContainsFunc(v.timeline.incidents, func(i *incident) bool { return i.spoils })
}

package simulation

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

type replicaOf struct {
	node      string
	partition partition.ID
}

// prepareCatchUpCheck records the current replicas, and returns a check for the end of the simulation: a node that was only
// down or unreachable must have caught up by deltas, without a snapshot.
//
// With 100 GB of data, a snapshot after each restart would take hours. Here it is as fast as a delta, so the check
// detects it by the replica's new storage slot.
//
// The check skips replicas that may legitimately need a snapshot, and returns the number of replicas that it examined.
func (v *invariants) prepareCatchUpCheck(members []string) (check func() int) {
	c := v.load.c
	before := c.slotsWithEntries(members)
	v.load.spawn(func() {
		for !v.world.coldReads && hasPlainLoad(v.world) && v.load.sleep(workInterval) {
			v.noteOverflowingLogs()
		}
	})

	return func() (checked int) {
		if v.mayNeedSnapshots() {
			return 0
		}

		after := c.slotsWithEntries(members)
		v.mu.Lock()
		defer v.mu.Unlock()
		for replica, slot := range after {
			first, existed := before[replica]
			if !existed || v.mayNeedSnapshot[replica.partition] {
				continue
			}

			checked++
			if slot != first {
				c.t.Errorf("check of catch-up: %s has got a snapshot of partition %d, want deltas only", replica.node, replica.partition)
				break
			}
		}
		return checked
	}
}

// noteOverflowingLogs exempts the partitions whose compacted log is about to be discarded. So many of their keys have
// changed that the store prefers a snapshot by design; see compacted_log.go in package storage.
func (v *invariants) noteOverflowingLogs() {
	const minCompactedLimit = 16 << 10

	v.mu.Lock()
	defer v.mu.Unlock()
	v.forEachOpenStore(func(n *Node) {
		replicas, _ := n.Store().Replicas(n.Membership().Record.Generation) // other checks report errors
		for _, r := range replicas {
			if r.Position.Compacted.Bytes > minCompactedLimit {
				v.mayNeedSnapshot[r.Partition] = true
			}
		}
	})
}

// justifiesSnapshot reports whether a replica may need a snapshot after this change to its partition. There are two
// cases:
//
//   - A node leaves the target set, and so deletes its replica.
//   - Two replicas are out of sync. The first to return may become primary, but lacks the compacted log that the second
//     needs for a delta.
func justifiesSnapshot(before, after partition.Row) bool {
	hasLeft := func(id partition.NodeID) bool { return !slices.Contains(after.Target, id) }
	return slices.ContainsFunc(before.Target, hasLeft) || len(after.Target)-len(after.InSync) > 1
}

// slotsWithEntries returns each replica's storage slot (its key prefix in the store), which changes when it receives a
// snapshot. It omits replicas whose stored commit position is 0, because a replica with an empty log cannot catch up by
// a delta.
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

// mayNeedSnapshots reports whether snapshots are legitimate in this simulation, because replicas may have moved or lost
// data, or thousands of sessions may have overflowed a compacted log.
func (v *invariants) mayNeedSnapshots() bool {
	return v.world.churn || v.world.sessions || slices.ContainsFunc(v.timeline.incidents, func(i *incident) bool { return i.mayLoseData })
}

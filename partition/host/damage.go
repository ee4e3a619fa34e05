package host

import (
	"context"
	"errors"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
)

const scrubInterval = 5 * time.Second

// reportDamage takes a replica out of service if err, from a read of slot, indicates corruption. Other errors and nil
// are ignored. The reader then retries, and another replica serves it.
func (rs *replicas) reportDamage(p partition.ID, slot storage.Slot, err error) {
	// If the slot has changed, the damaged replica is gone already.
	if !errors.Is(err, storage.ErrCorrupt) || slot == noSlot || rs.slot(p) != slot {
		return
	}
	isNew := false
	rs.core.do(func(core *replica.Node, _ health.Instant) { isNew = core.ReportDamage(p) })
	if isNew {
		rs.damages.Add(1)
		rs.logger.Error("a replica is damaged: it is fetched again from another node, unless it is the only one in sync",
			"partition", p, "in_sync", rs.currentMap().Table[p].InSync, "error", err)
	}
}

// scrub verifies the replicas that have data in a file known to be damaged. Otherwise a follower's damage would show
// only when it becomes primary, and by then it may be the last replica.
func (rs *replicas) scrub(ctx context.Context) {
	for _, suspect := range rs.store.DamagedSlots() {
		rs.forEach(ctx, func(slot storage.Slot) error {
			if slot < suspect.First || suspect.Last < slot {
				return nil
			}
			return rs.store.Verify(slot)
		})
	}
}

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

// scrubInterval is how often copies in damaged files are read.
const scrubInterval = 5 * time.Second

// reportDamage takes a copy out of service if err, from reading slot, says that it is damaged. The reader then
// tries again, and another copy answers.
func (rs *replicas) reportDamage(p partition.ID, slot storage.Slot, err error) {
	// If slot has changed, the copy is gone already.
	if !errors.Is(err, storage.ErrCorrupt) || slot == 0 || rs.slot(p) != slot {
		return
	}
	isNew := false
	rs.core.do(func(core *replica.Node, _ health.Instant) { isNew = core.Damaged(p) })
	if isNew {
		rs.damages.Add(1)
		rs.logger.Error("a replica is damaged: it is fetched again from another node, unless it is the only one in sync",
			"partition", p, "in_sync", rs.currentMap().Table[p].InSync, "error", err)
	}
}

// scrub reads the copies that have a part in a damaged file. Otherwise the damage of a backup would show only
// when the backup is needed as primary, and perhaps no other copy is left.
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

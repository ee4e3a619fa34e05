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

// scrubEvery is how often copies in damaged files are read.
const scrubEvery = 5 * time.Second

// retire takes a copy out of service if err, from reading slot, says that it is damaged. The reader then
// tries again, and another copy answers.
func (cs *copies) retire(p partition.ID, slot storage.Slot, err error) {
	// If slot has changed, the copy is gone already.
	if !errors.Is(err, storage.ErrCorrupt) || slot == 0 || cs.slot(p) != slot {
		return
	}
	isNew := false
	cs.core.do(func(core *replica.Node, _ health.Instant) { isNew = core.Damaged(p) })
	if isNew {
		cs.damages.Add(1)
		cs.cfg.Logger.Error("a replica is damaged: it is fetched again from another node, unless it is the only one in sync",
			"partition", p, "in_sync", cs.router.Map().Table[p].InSync, "error", err)
	}
}

// scrub reads the copies that have a part in a damaged file. Otherwise the damage of a backup would show only
// when the backup is needed as primary, and perhaps no other copy is left.
func (cs *copies) scrub(ctx context.Context) {
	for _, suspect := range cs.cfg.Store.DamagedSlots() {
		cs.check(ctx, func(slot storage.Slot) error {
			if slot < suspect.First || suspect.Last < slot {
				return nil
			}
			return cs.cfg.Store.Verify(slot)
		})
	}
}

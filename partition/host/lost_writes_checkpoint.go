package host

import (
	"encoding/json"
	"fmt"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// rescueCheckpoint is how far the rescue of a replica has come. It is stored, because a second import of a record would
// undo a delete that came after the first. The store's metadata has one for each partition that was ever rescued.
type rescueCheckpoint struct {
	// Slot and Last identify the replica's state. The checkpoint is void once that changes.
	Slot storage.Slot      `json:"slot"`
	Last partition.EntryID `json:"last"`
	// PrimaryLast is the primary's last entry when the rescue began or resumed.
	PrimaryLast partition.EntryID `json:"primary_last"`

	UpTo []byte `json:"up_to,omitempty"` // the last key that was imported
	Done bool   `json:"done,omitempty"`
}

func rescueCheckpointName(p partition.ID) string { return fmt.Sprintf("rescue/%d", p) }

// loadCheckpoint returns where the rescue of a replica continues. In doubt that is the beginning, which loses no write.
func (r *rescuer) loadCheckpoint(p partition.ID, slot storage.Slot, log, primaryLog *partition.Position) rescueCheckpoint {
	beginning := rescueCheckpoint{Slot: slot, Last: log.Last, PrimaryLast: primaryLog.Last}
	var stored rescueCheckpoint
	text, found, err := r.replicas.store.Meta(rescueCheckpointName(p))
	if err != nil || !found || json.Unmarshal(text, &stored) != nil {
		return beginning
	}

	// The old image may have been put back again, without the imports. An entry from after the rollback rules that out.
	hasImports := log.Lacks(stored.PrimaryLast) && !primaryLog.Lacks(stored.PrimaryLast)
	if stored.Slot != slot || stored.Last != log.Last || !hasImports {
		return beginning
	}

	stored.PrimaryLast = primaryLog.Last
	return stored
}

// saveCheckpoint stores a checkpoint. The rescue goes on even if that fails.
func (r *rescuer) saveCheckpoint(p partition.ID, c *rescueCheckpoint) {
	text, err := json.Marshal(c)
	if err == nil {
		err = r.replicas.store.SetMeta(map[string][]byte{rescueCheckpointName(p): text})
	}
	if err != nil {
		r.logger.Warn("cannot record which lost writes are back: a restart would write them again", "partition", p, "error", err)
	}
}

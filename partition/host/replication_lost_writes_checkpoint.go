package host

import (
	"encoding/json"
	"fmt"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// rescueCheckpoint is the progress of rewriting a replica's lost writes. It must survive restarts, because importing a
// record a second time would undo a client's delete made in between. The store's metadata holds a checkpoint for each
// partition that was ever rescued.
type rescueCheckpoint struct {
	// Slot and Last identify the local replica's state. The checkpoint is invalid if either has changed.
	Slot storage.Slot      `json:"slot"`
	Last partition.EntryID `json:"last"`
	// PrimaryLast is the primary's last entry when the rescue began or resumed.
	PrimaryLast partition.EntryID `json:"primary_last"`

	UpTo []byte `json:"up_to,omitempty"` // the last key that was imported
	Done bool   `json:"done,omitempty"`
}

func rescueCheckpointName(p partition.ID) string { return fmt.Sprintf("rescue/%d", p) }

// loadCheckpoint returns the checkpoint from which a rescue resumes. If the stored checkpoint is missing or may be
// invalid, the rescue starts over, which cannot lose a write.
func (r *rescuer) loadCheckpoint(p partition.ID, slot storage.Slot, log, primaryLog *partition.Position) rescueCheckpoint {
	beginning := rescueCheckpoint{Slot: slot, Last: log.Last, PrimaryLast: primaryLog.Last}
	var stored rescueCheckpoint
	text, found, err := r.replicas.store.Meta(rescueCheckpointName(p))
	if err != nil || !found || json.Unmarshal(text, &stored) != nil {
		return beginning
	}

	// The old disk image may have been restored a second time, discarding the earlier imports. Trust the checkpoint
	// only if the primary still has an entry that it wrote after the first rollback.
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
		r.logger.Warn("cannot record which lost writes have been restored: a restart would write them again", "partition", p, "error", err)
	}
}

package fsm

import (
	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// ChangeSettings changes the replication factor, the answer for a missing key, or both. The settings remember
// the former values.
//
// With more replicas, a partition keeps its minimum in-sync until it has them all, so no write waits for the
// copying. With fewer, the minimum falls at once. A primary drops replicas only when the new target is in sync.
type ChangeSettings struct {
	Replicas int   `json:"Replicas,omitempty"` // 0: as it is
	Strict   *bool `json:"Strict,omitempty"`   // nil: as it is
}

func (c *ChangeSettings) apply(e *edit) Refusal {
	if c.Replicas < 0 || c.Replicas > partition.MaxReplicas {
		return ErrInvalid
	}
	prev := e.Map.Settings
	if c.Strict != nil && *c.Strict != prev.Strict {
		s := &e.touch().Settings
		s.Strict, s.StrictChanged = *c.Strict, true
	}
	if c.Replicas == 0 || c.Replicas == prev.Replicas {
		return 0
	}
	s := &e.touch().Settings
	s.Replicas, s.FormerReplicas, e.replan = c.Replicas, prev.FormerReplicas.With(prev.Replicas), true
	// A row that is complete by the new factor may see no further change of its in-sync set.
	wanted := e.Map.WantedCopies()
	for i := range e.Map.Table {
		if row := &e.Map.Table[i]; len(spread.Up(e.Map, row.InSync, 0)) >= wanted && !row.Unclean {
			markComplete(row, wanted)
		}
	}
	return 0
}

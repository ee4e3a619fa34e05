package fsm

import "pipelinedht/partition"

// closeTimestamp raises the map's closed timestamp. Every primary that has the resulting map assigns higher timestamps,
// including all future primaries, whose terms begin with a newer map. A changefeed is therefore complete up to the
// closed timestamp, even if the next primary's clock is behind.
type closeTimestamp struct {
	Stamp partition.Stamp `json:"Stamp"`
}

func (c *closeTimestamp) apply(e *edit) Refusal {
	if c.Stamp > e.Map.Stamp {
		e.editMap().Stamp = c.Stamp
	}
	return 0
}

package fsm

import "pipelinedht/partition"

// closeTimestamp raises the map's closed timestamp. Every primary that has the resulting map assigns higher timestamps,
// including all future primaries, whose terms begin with a newer map. A changefeed is therefore complete up to the
// closed timestamp, even if the next primary's clock is behind.
type closeTimestamp struct {
	Timestamp partition.Timestamp `json:"Stamp"`
}

func (c *closeTimestamp) apply(e *edit) Refusal {
	if c.Timestamp > e.Map.Timestamp {
		e.editMap().Timestamp = c.Timestamp
	}
	return 0
}

package fsm

import "pipelinedht/partition"

// closeTimestamp raises the map's closed timestamp. Every primary that has this map assigns higher timestamps. So does
// every later primary, because its term begins with a newer map. So a changefeed is complete up to the closed
// timestamp, whatever the next primary's clock says.
type closeTimestamp struct {
	Stamp partition.Stamp `json:"Stamp"`
}

func (c *closeTimestamp) apply(e *edit) Refusal {
	if c.Stamp > e.Map.Stamp {
		e.touch().Stamp = c.Stamp
	}
	return 0
}

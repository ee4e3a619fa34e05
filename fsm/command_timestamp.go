package fsm

import "pipelinedht/partition"

// closeTimestamp raises the map's stamp. Every primary that has this map gives higher stamps. So does every later
// primary, because its term begins with a newer map. So what a feed has sent up to such a stamp is complete,
// whatever the next primary's clock says.
type closeTimestamp struct {
	Stamp partition.Stamp `json:"Stamp"`
}

func (c *closeTimestamp) apply(e *edit) Refusal {
	if c.Stamp > e.Map.Stamp {
		e.touch().Stamp = c.Stamp
	}
	return 0
}

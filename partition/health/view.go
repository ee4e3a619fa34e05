package health

import "pipelinedht/partition"

// View is the agreed partition map, with one node's own verdicts beside it. The map does not show that a peer is slow.
// And without a quorum it does not show that a peer is gone, because no leader can mark it down.
type View struct {
	Map       *partition.Map              // nil before there is one
	Unhealthy map[partition.NodeID]Reason // may be nil
}

// IsUnavailable reports whether a peer is down in the map, has left it, or is unhealthy.
func (v View) IsUnavailable(id partition.NodeID) bool {
	return v.Map.IsSilent(id) || v.Unhealthy[id] != OK
}

package health

import "pipelinedht/partition"

// View combines the partition map with one node's own health verdicts. The map alone does not show slow peers. Without
// a Raft quorum it does not show dead peers either, because there is no leader to mark them down.
type View struct {
	Map       *partition.Map              // nil until the node has a map
	Unhealthy map[partition.NodeID]Reason // may be nil
}

// IsUnavailable reports whether a peer is down in the map, has left it, or is unhealthy.
func (v View) IsUnavailable(id partition.NodeID) bool {
	return v.Map.IsDown(id) || v.Unhealthy[id] != OK
}

package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// AcceptLoss makes a recovered cluster serve the partitions that no survivor has brought, and stop looking for survivors.
// See partition.Recovery.
type AcceptLoss struct{}

func (*AcceptLoss) apply(e *edit) Refusal {
	if e.Map.Recovery.IsWaiting() {
		accepted := *e.Map.Recovery
		accepted.Accepted = true
		e.editMap().Recovery = &accepted
	}
	e.clearSurvivors()
	return 0
}

// addSurvivor records that a recovered node has imported its keys. If the cluster comes from the same recovery, it now
// lacks only the partitions that both have lacked. Otherwise the cluster was empty, and continues the node's recovery.
func (e *edit) addSurvivor(survivor partition.Recovery) {
	own := e.Map.Recovery
	if own == nil || own.From != survivor.From {
		if e.Map.Level < partition.SurvivorsLevel {
			survivor.Survivors = nil
		}
		e.editMap().Recovery = &survivor
		return
	}

	merged := *own
	merged.Lacking = nil
	for _, p := range own.Lacking {
		if _, isLacking := slices.BinarySearch(survivor.Lacking, p); isLacking {
			merged.Lacking = append(merged.Lacking, p)
		}
	}
	e.editMap().Recovery = &merged
}

// hasAllSurvivors reports whether the cluster was recovered, and has a peer at every survivor's address.
func (s *State) hasAllSurvivors() bool {
	isOutside := func(address string) bool {
		return !slices.ContainsFunc(s.Map.Peers, func(p partition.Peer) bool { return p.Address == address && !p.Importing })
	}
	return s.Map.Recovery != nil && !slices.ContainsFunc(s.Map.Recovery.Survivors, isOutside)
}

func (e *edit) clearSurvivors() {
	if r := e.Map.Recovery; r != nil && r.Survivors != nil {
		cleared := *r
		cleared.Survivors = nil
		e.editMap().Recovery = &cleared
	}
}

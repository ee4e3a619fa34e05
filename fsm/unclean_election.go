package fsm

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// restartLost begins each given-up partition again, under a new term. It continues from its latest former
// replica. If that node is down, the partition waits until it returns or is forgotten, too. Only a partition
// without any gets one empty copy on a live peer, if possible of its target. ResetAt tells all old copies that
// their content is void.
func (e *edit) restartLost() {
	if len(e.lost) == 0 {
		return
	}
	var active []partition.NodeID
	for _, p := range e.Map.Peers {
		if p.State == partition.Active && e.hasComeUp(p) {
			active = append(active, p.ID)
		}
	}
	if len(active) == 0 { // ForgetPeer sees to one, but a node that is down may decline
		active = append(active, e.header.Proposer)
	}
	for i, p := range e.lost {
		row := e.row(p)
		if row.Unclean = len(row.Former) > 0; row.Unclean {
			row.Primary, row.RolledBackAt = row.Former[0], e.version
		} else {
			row.Primary, row.ResetAt = active[i%len(active)], e.version
			for _, id := range slices.Backward(row.Target) {
				if slices.Contains(active, id) {
					row.Primary = id
				}
			}
		}
		row.InSync, row.MinInSync = []partition.NodeID{row.Primary}, 1
		e.setFormer(row, row.Former)
		e.beginTerm(row)
	}
}

// giveUp gives up what a node has of these partitions. Learners that are up are asked after the former
// replicas, because they may have caught up without being in sync yet.
func (e *edit) giveUp(node partition.NodeID, lost []partition.ID) {
	e.lost = lost
	for _, p := range lost {
		row := e.row(p)
		e.setFormer(row, slices.Concat(row.Former, spread.Up(e.Map, row.Target, 0)))
		if e.Map.Level >= partition.SpreadLevel && !row.Unclean { // an unclean primary has acknowledged nothing
			row.GivenUp = node
		}
	}
}

// setFormer sets Row.Former to those nodes that stay in the cluster and are not in sync, each once.
func (e *edit) setFormer(row *partition.Row, nodes []partition.NodeID) {
	if e.Map.Level < partition.SpreadLevel {
		return
	}
	row.Former = nil
	for _, id := range nodes {
		p, ok := e.Map.Peer(id)
		if ok && p.State != partition.Leaving && !slices.Contains(row.InSync, id) && !slices.Contains(row.Former, id) {
			row.Former = append(row.Former, id)
		}
	}
}

// initFormer is for the moment from which on the map records former replicas. The last node of a rolling upgrade
// has left its in-sync sets just before. Its replicas must not count as new ones, which a lack of room would give
// up. So all that an incomplete row misses count as former, except on nodes that are joining. One that is
// incomplete after all declines an unclean election.
func (e *edit) initFormer() {
	wanted := e.Map.WantedCopies()
	for i := range e.Map.Table {
		if row := &e.Map.Table[i]; len(row.InSync) < wanted {
			e.setFormer(row, slices.DeleteFunc(slices.Clone(row.Target), func(id partition.NodeID) bool {
				p, _ := e.Map.Peer(id)
				return p.Importing
			}))
		}
	}
}

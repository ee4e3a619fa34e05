package fsm

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// restartGivenUp restarts each given-up partition under a new term, by an unclean election of its latest former
// replica. If that node is down, the partition waits until it returns or is forgotten too.
//
// Only a partition without former replicas restarts empty, on an active peer, preferably of its target. Row.ResetAt
// then invalidates all its old replicas.
func (e *edit) restartGivenUp() {
	if len(e.givenUp) == 0 {
		return
	}

	var active []partition.NodeID
	for _, p := range e.Map.Peers {
		if p.State == partition.Active && e.hasComeUp(p) {
			active = append(active, p.ID)
		}
	}
	if len(active) == 0 { // ForgetPeer ensures one, but a later decline may come from a node that is marked down
		active = append(active, e.header.Proposer)
	}

	for i, p := range e.givenUp {
		row := e.row(p)
		row.Unclean = len(row.Former) > 0
		if row.Unclean {
			row.Primary = row.Former[0]
			row.RolledBackAt = e.version
		} else {
			row.Primary = active[i%len(active)]
			row.ResetAt = e.version
			for _, id := range slices.Backward(row.Target) {
				if slices.Contains(active, id) {
					row.Primary = id
				}
			}
		}

		row.InSync = []partition.NodeID{row.Primary}
		row.MinInSync = 1
		e.setFormer(row, row.Former)
		e.beginTerm(row)
	}
}

// giveUp gives up a node's replicas of these partitions. Live learners become candidates after the former replicas,
// because they may have caught up without having joined the in-sync set yet.
func (e *edit) giveUp(node partition.NodeID, partitions []partition.ID) {
	e.givenUp = partitions
	for _, p := range partitions {
		row := e.row(p)
		e.setFormer(row, slices.Concat(row.Former, spread.Up(e.Map, row.Target, 0)))
		if e.Map.Level >= partition.SpreadLevel && !row.Unclean { // an unclean primary has acknowledged nothing
			row.GivenUp = node
		}
	}
}

// setFormer sets Row.Former to the given nodes, without duplicates and those that are leaving, gone or in sync.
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

// initFormer fills Row.Former when the cluster reaches the feature level that records it.
//
// The last node of a rolling upgrade has left its in-sync sets just before. Its replicas must not count as new ones,
// which are given up when space is short. So in an incomplete row, every target that is not in sync counts as a former
// replica, except on joining nodes. One that turns out to be incomplete declines an unclean election.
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

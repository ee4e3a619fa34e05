package fsm

import (
	"cmp"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/legacy"
)

// edit is one command at work on the state. It judges first. With a Refusal, it has edited nothing.
type edit struct {
	*State
	header  header
	version partition.Version // the ring version that the map gets if the command changes it
	changed bool
	legacy  bool // the command is a legacyCommand

	replan      bool           // the peers that can have copies have changed
	lostReplica bool           // a row may have fallen below its minimum, or a live copy been lost
	lost        []partition.ID // partitions whose in-sync replicas were given up: see restartLost
}

// touch returns the map for editing.
func (e *edit) touch() *partition.Map {
	e.changed, e.Map.Version = true, e.version
	return e.Map
}

// peer returns a peer of the map for editing. The map must have it.
func (e *edit) peer(id partition.NodeID) *partition.Peer {
	i, _ := peerIndex(e.Map.Peers, id)
	return &e.touch().Peers[i]
}

// row returns a row of the map for editing. Do not edit its slices in place.
func (e *edit) row(p partition.ID) *partition.Row { return &e.touch().Table[p] }

func (e *edit) beginTerm(row *partition.Row) {
	row.Epoch, row.Term = partition.Epoch(e.version), partition.Term(e.version)
}

// finish makes the changes that follow from the command's own.
func (e *edit) finish() {
	if e.lostReplica {
		e.replaceUrgently()
	}
	if e.replan {
		plan := partition.Plan
		if e.legacy {
			plan = legacy.Plan
		}
		for i, target := range plan(e.Map) {
			if row := &e.Map.Table[i]; !slices.Equal(row.Target, target) {
				row.Target = target
			}
		}
	}
	e.restartLost()
	e.lowerMinInSync()
	e.dropEmptyLeavers()
	e.raiseLevel()
}

// replaceUrgently plans targets without a silent peer earlier than Config.ReplaceAfter says, if a partition has
// fewer copies on live peers than its minimum. It replaces the whole peer, not only its copy of that
// partition, because the plan is made of peers.
func (e *edit) replaceUrgently() {
	var unavailable, down []partition.NodeID
	for _, p := range e.Map.Peers {
		if e.Map.IsSilent(p.ID) {
			unavailable = append(unavailable, p.ID)
		}
		if p.State == partition.Down {
			down = append(down, p.ID)
		}
	}
	if len(down) == 0 {
		return
	}
	for i := range e.Map.Table {
		row, live := &e.Map.Table[i], 0
		for _, id := range row.InSync {
			if !slices.Contains(unavailable, id) {
				live++
			}
		}
		if live >= row.MinInSync {
			continue
		}
		for _, id := range down {
			if row.HasCopy(id) {
				e.peer(id).State = partition.Replaced
				e.replan = true
			}
		}
	}
}

// minInSync is the minimum in-sync of a row that has all its copies: one less than these, but at least one.
func minInSync(wanted int) int { return max(1, wanted-1) }

// lowerMinInSync lowers the minimum in-sync of rows at once when fewer copies are wanted. The minimum rises
// only with the change that fills the row, see changeReplicas.
func (e *edit) lowerMinInSync() {
	limit := minInSync(e.Map.WantedCopies())
	for i := range e.Map.Table {
		row := &e.Map.Table[i]
		row.MinInSync = min(row.MinInSync, limit)
	}
}

// dropEmptyLeavers removes leaving peers that hold no copy any more.
func (e *edit) dropEmptyLeavers() {
	e.Map.Peers = slices.DeleteFunc(e.Map.Peers, func(p partition.Peer) bool {
		if p.State != partition.Leaving || e.Map.HasCopies(p.ID) {
			return false
		}
		e.Gone = insertSorted(e.Gone, p.ID)
		delete(e.Last, p.ID)
		return true
	})
}

// raiseLevel turns new features on once every peer has a release that knows them. Peers that are down count
// too, because they would otherwise not be let in again.
func (e *edit) raiseLevel() {
	lowest := slices.MinFunc(e.Map.Peers, func(a, b partition.Peer) int { return cmp.Compare(a.Level, b.Level) }).Level
	prev := e.Map.Level
	if e.Map.Level = max(prev, lowest); prev < partition.SpreadLevel && e.Map.Level >= partition.SpreadLevel {
		e.initFormer()
	}
}

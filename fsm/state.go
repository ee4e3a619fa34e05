package fsm

import (
	"cmp"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/legacy"
	"pipelinedht/partition/spread"
)

// State is everything that the log has decided. Every node applies the same commands to it in the same order,
// so all of them get the same State. A snapshot is the State as JSON, the same bytes on every node.
//
// Map is edited in place, except for the slices in the rows of its table, which copies of the table share.
type State struct {
	Map *partition.Map `json:"Map"` // nil until the cluster has its first node
	// Last is each peer's last command. Where there is none yet, only the incarnation is set.
	Last map[partition.NodeID]lastCommand `json:"Last"`
	// Barred holds the join ids that were aborted, ascending, 8 bytes for each.
	Barred []uint64 `json:"Barred"`
	// Gone holds the ids of the peers that were dropped, ascending, 8 bytes for each. They are not reused. So
	// a late AddPeer cannot bring a peer back, and each dropped peer can be told that it is out.
	Gone []partition.NodeID `json:"Gone"`
	// History has the last events. Snapshots of older releases have none.
	History []Event `json:"History,omitempty"`
}

// lastCommand is the last command of one proposer, and its result.
type lastCommand struct {
	Incarnation partition.Incarnation `json:"Incarnation"`
	Number      uint64                `json:"Number"`
	Result      Refusal               `json:"Result"` // 0: carried out
}

// apply carries a command out, or returns why it was refused. It keeps the result as the proposer's last one.
// A command leaves no trace if it is void, or if its proposer is not a peer or not in that incarnation.
func (s *State) apply(h header, c command) Refusal {
	old, first := c.(firstCommand)
	if first {
		c = old.command
	}
	if b, ok := c.(*bootstrap); ok && s.Map == nil {
		return s.bootstrap(h, b)
	}
	if s.Map == nil {
		return ErrUnknownPeer
	}
	p, ok := s.Map.Peer(h.Proposer)
	_, isPeerUp := c.(*peerUp)
	switch {
	case !ok:
		return ErrUnknownPeer
	case h.Incarnation < p.Incarnation, h.Incarnation > p.Incarnation && !isPeerUp:
		return ErrStale
	case !h.after(s.Last[h.Proposer]):
		return ErrVoid
	}
	e := &edit{State: s, by: h, version: s.Map.Version + 1, first: first}
	result := ErrNotUpgraded
	if s.Map.Level >= levelOf(c) {
		result = c.apply(e)
	}
	s.Last[h.Proposer] = lastCommand{h.Incarnation, h.Number, result}
	if e.changed {
		e.finish()
	}
	return result
}

func (s *State) isGone(id partition.NodeID) bool {
	_, ok := slices.BinarySearch(s.Gone, id)
	return ok
}

// edit is one command at work on the state. It judges first. With a Refusal, it has edited nothing.
type edit struct {
	*State
	by      header
	version partition.Version // the ring version that the map gets if the command changes it
	changed bool
	first   bool // the command is a firstCommand

	replan  bool           // the peers that can have copies have changed
	thinned bool           // a row may have fallen below its minimum, or a live copy been lost
	lost    []partition.ID // partitions whose in-sync replicas were given up: see restartLost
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

// peerIndex finds a peer, or the place where it would be.
func peerIndex(peers []partition.Peer, id partition.NodeID) (int, bool) {
	return slices.BinarySearchFunc(peers, id, func(p partition.Peer, id partition.NodeID) int {
		return cmp.Compare(p.ID, id)
	})
}

func insert[T cmp.Ordered](ids []T, id T) []T {
	i, ok := slices.BinarySearch(ids, id)
	if ok {
		return ids
	}
	return slices.Insert(ids, i, id)
}

// finish makes the changes that follow from the command's own.
func (e *edit) finish() {
	if e.thinned {
		e.replaceAtOnce()
	}
	if e.replan {
		plan := partition.Plan
		if e.first {
			plan = legacy.Plan
		}
		for i, target := range plan(e.Map) {
			if row := &e.Map.Table[i]; !slices.Equal(row.Target, target) {
				row.Target = target
			}
		}
	}
	e.restartLost()
	e.lowerMinimum()
	e.dropLeft()
	e.raiseLevel()
}

// replaceAtOnce plans targets without a silent peer earlier than Config.ReplaceAfter says, if a partition has
// fewer copies on live peers than its minimum. It replaces the whole peer, not only its copy of that
// partition, because the plan is made of peers.
func (e *edit) replaceAtOnce() {
	var silent, down []partition.NodeID
	for _, p := range e.Map.Peers {
		if e.Map.IsSilent(p.ID) {
			silent = append(silent, p.ID)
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
			if !slices.Contains(silent, id) {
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
		active = append(active, e.by.Proposer)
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

// minInSync is the minimum in-sync of a row that has all its copies: one less than these, but at least one.
func minInSync(wanted int) int { return max(1, wanted-1) }

// lowerMinimum lowers the minimum in-sync of rows at once when fewer copies are wanted. The minimum rises
// only with the change that fills the row, see changeCopies.
func (e *edit) lowerMinimum() {
	most := minInSync(e.Map.WantedCopies())
	for i := range e.Map.Table {
		row := &e.Map.Table[i]
		row.MinInSync = min(row.MinInSync, most)
	}
}

// dropLeft removes leaving peers that hold no copy any more.
func (e *edit) dropLeft() {
	e.Map.Peers = slices.DeleteFunc(e.Map.Peers, func(p partition.Peer) bool {
		if p.State != partition.Leaving || e.Map.HasCopies(p.ID) {
			return false
		}
		e.Gone = insert(e.Gone, p.ID)
		delete(e.Last, p.ID)
		return true
	})
}

// raiseLevel turns new features on once every peer has a release that knows them. Peers that are down count
// too, because they would otherwise not be let in again.
func (e *edit) raiseLevel() {
	lowest := slices.MinFunc(e.Map.Peers, func(a, b partition.Peer) int { return cmp.Compare(a.Level, b.Level) }).Level
	was := e.Map.Level
	if e.Map.Level = max(was, lowest); was < partition.SpreadLevel && e.Map.Level >= partition.SpreadLevel {
		e.assumeFormer()
	}
}

// assumeFormer is for the moment from which on the map records former replicas. The last node of a rolling upgrade
// has left its in-sync sets just before. Its replicas must not count as new ones, which a lack of room would give
// up. So all that an incomplete row misses count as former, except on nodes that are joining. One that is
// incomplete after all declines an unclean election.
func (e *edit) assumeFormer() {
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

// maxChanges bounds the changes in one command, so that it always fits a frame of 1 MiB.
const maxChanges = 2048

// changeCopies changes primaries and in-sync sets. Every change is judged alone, against what the ones before
// it left, and a refused one is left out.
type changeCopies struct {
	Changes []partition.Change `json:"Changes"`
}

func (c *changeCopies) apply(e *edit) Refusal {
	if len(c.Changes) > maxChanges && !e.first { // the first release took more
		return ErrInvalid
	}
	wanted := e.Map.WantedCopies()
	for i := range c.Changes {
		if ch := &c.Changes[i]; permits(e.Map, e.by.Proposer, ch) {
			e.change(ch, wanted)
		}
	}
	return 0
}

// permits judges one change, proposed by a peer in its present incarnation.
//
//   - It is void unless the row's epoch is the expected one.
//   - The new primary was in sync, so it has every acknowledged write.
//   - Only the primary knows which copy has caught up, so only it adds members.
//   - A primary that hands over stays in the set, and its successor drops it. The old primary may have
//     acknowledged writes that the successor must hear of first.
//   - Any other node proposes only to take over, and its change also drops the primary. So in no epoch can
//     two copies both believe that they are primary and in sync.
func permits(m *partition.Map, by partition.NodeID, ch *partition.Change) bool {
	if int(ch.Partition) >= len(m.Table) {
		return false
	}
	row := &m.Table[ch.Partition]
	if row.Epoch != ch.Epoch || !slices.Contains(row.InSync, ch.Primary) || !slices.Contains(ch.InSync, ch.Primary) {
		return false
	}
	keepsPrimary := slices.Contains(ch.InSync, row.Primary)
	if by == row.Primary && !keepsPrimary || by != row.Primary && (keepsPrimary || by != ch.Primary) {
		return false
	}
	for i, id := range ch.InSync {
		if i > 0 && ch.InSync[i-1] >= id {
			return false
		}
		if slices.Contains(row.InSync, id) {
			continue
		}
		if p, ok := m.Peer(id); !ok || p.State == partition.Leaving || by != row.Primary {
			return false
		}
	}
	return true
}

// change carries out a permitted change. The minimum in-sync rises only with a change that gives the row all
// the wanted copies. Otherwise a row could fall below its minimum because a peer joins.
func (e *edit) change(ch *partition.Change, wanted int) {
	was := e.Map.Table[ch.Partition]
	newTerm := was.Primary != ch.Primary || ch.NewTerm
	if !newTerm && slices.Equal(was.InSync, ch.InSync) {
		return
	}
	row := e.row(ch.Partition)
	row.Primary, row.InSync, row.Epoch = ch.Primary, ch.InSync, partition.Epoch(e.version)
	if row.Unclean && ch.Decline {
		e.lost = append(e.lost, ch.Partition)
		return
	}
	row.Unclean = false
	if newTerm {
		e.beginTerm(row)
	}
	if len(row.InSync) >= wanted {
		markComplete(row, wanted)
	} else {
		// A replica that has only moved away is deleted, and must not keep its space.
		moved := func(id partition.NodeID) bool { return !slices.Contains(row.Target, id) && !e.Map.IsSilent(id) }
		e.setFormer(row, slices.Concat(slices.DeleteFunc(slices.Clone(was.InSync), moved), was.Former))
	}
	e.thinned = e.thinned || len(row.InSync) < len(was.InSync)
}

// markComplete is for a row that has all the wanted replicas in sync.
func markComplete(row *partition.Row, wanted int) {
	row.MinInSync, row.Former = max(row.MinInSync, minInSync(wanted)), nil
}

// closeStamp raises the map's stamp. Every primary that has this map gives higher stamps. So does every later
// primary, because its term begins with a newer map. So what a feed has sent up to such a stamp is complete,
// whatever the next primary's clock says.
type closeStamp struct {
	Stamp partition.Stamp `json:"Stamp"`
}

func (c *closeStamp) apply(e *edit) Refusal {
	if c.Stamp > e.Map.Stamp {
		e.touch().Stamp = c.Stamp
	}
	return 0
}

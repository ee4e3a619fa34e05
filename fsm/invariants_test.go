package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// history draws random commands, mostly valid ones, and checks the invariants after each.
type history struct {
	*rapid.T
	a, b   *State // two replicas of the state machine
	number map[partition.NodeID]uint64
	inc    map[partition.NodeID]partition.Incarnation // each node's latest incarnation
}

const historyNodes = 7

// Random histories are applied to two replicas of the State, one of which is sometimes restored from a snapshot.
func TestInvariantsHoldInRandomHistories(t *testing.T) {
	soak.Check(t, func(t *rapid.T) {
		h := &history{
			T: t, a: &State{}, b: &State{},
			number: make(map[partition.NodeID]uint64), inc: make(map[partition.NodeID]partition.Incarnation),
		}
		for id := range partition.NodeID(historyNodes + 1) {
			h.inc[id] = 1
		}
		f := &bootstrap{Cluster: 9, Name: "n1", Address: "h1:1", Level: h.level(), Zone: h.zone(), Settings: partition.Settings{
			Partitions: rapid.IntRange(1, 9).Draw(t, "q"), Replicas: rapid.IntRange(1, 4).Draw(t, "r"), Hash: "xxhash64",
		}}
		h.apply(header{1, 1, 0}, f)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			h.step()
		}
	})
}

func (h *history) node(label string) partition.NodeID {
	return partition.NodeID(rapid.IntRange(1, historyNodes).Draw(h.T, label))
}

func (h *history) zone() string { return rapid.SampledFrom([]string{"", "a", "b"}).Draw(h.T, "zone") }

func (h *history) weight() int { return rapid.IntRange(0, 3).Draw(h.T, "weight") }

// level draws a node's feature level. Old levels are rare, because they are refused once the level has risen.
func (h *history) level() partition.Level {
	return partition.NewestLevel - partition.Level(max(0, rapid.IntRange(-11, 4).Draw(h.T, "age")))
}

// step draws one command and applies it, sometimes under a number out of order.
func (h *history) step() {
	by := h.node("by")
	c := h.draw(&by)
	if _, up := c.(*peerUp); up {
		h.inc[by]++
	}
	h.number[by]++
	number := h.number[by]
	if rapid.IntRange(0, 9).Draw(h.T, "straggler") == 0 {
		number = rapid.Uint64Range(0, number).Draw(h.T, "number")
	}
	h.apply(header{by, h.inc[by], number}, c)
}

func (h *history) draw(by *partition.NodeID) command {
	switch k := rapid.IntRange(0, 25).Draw(h.T, "kind"); k {
	case 17:
		return &LimitReplicas{rapid.IntRange(-1, 9).Draw(h.T, "limit"), rapid.Bool().Draw(h.T, "discard")}
	case 15:
		return &ChangeSettings{Replicas: rapid.IntRange(0, 4).Draw(h.T, "replicas")}
	case 16:
		return &CancelLeave{h.node("id")}
	case 14:
		return &closeTimestamp{partition.Timestamp(rapid.IntRange(0, 99).Draw(h.T, "stamp"))}
	case 0, 1, 2:
		id := h.node("id")
		return &AddPeer{
			ID: id, JoinID: rapid.Uint64Range(1, 12).Draw(h.T, "join"), Timestamp: partition.Timestamp(rapid.IntRange(0, 99).Draw(h.T, "stamp")),
			Name: fmt.Sprint("n", h.node("name")), Address: fmt.Sprint("h", h.node("address"), ":1"),
			Level: h.level(), Zone: h.zone(), Weight: h.weight(),
		}
	case 3:
		return &AbortJoin{rapid.Uint64Range(0, 12).Draw(h.T, "join")}
	case 4:
		return &ImportDone{}
	case 5:
		return &Departing{rapid.Uint64Range(0, 2).Draw(h.T, "join")}
	case 6:
		return &Stay{rapid.Uint64Range(0, 2).Draw(h.T, "join")}
	case 7:
		return &RemovePeer{ID: h.node("id"), AllowsFewUp: rapid.Bool().Draw(h.T, "allows few up")}
	case 8, 9:
		return &peerUp{fmt.Sprint("h", h.node("address"), ":1"), h.level(), h.zone(), h.weight()}
	case 13:
		return &ForgetPeer{h.node("id"), rapid.Bool().Draw(h.T, "give up")}
	case 10, 11, 12:
		id := h.node("id")
		return &peerState{id, h.inc[id], rapid.SampledFrom([]peerChange{peerDown, peerBack, peerReplaced}).Draw(h.T, "change")}
	default:
		return h.drawChanges(by)
	}
}

// drawChanges draws changes that a primary or follower would propose, and some invalid ones.
func (h *history) drawChanges(by *partition.NodeID) command {
	c := &changeReplicas{}
	for range rapid.IntRange(1, 4).Draw(h.T, "changes") {
		p := partition.ID(rapid.IntRange(0, len(h.a.Map.Rows)-1).Draw(h.T, "partition"))
		row := &h.a.Map.Rows[p]
		ch := partition.Change{Partition: p, Epoch: row.Epoch, Primary: row.Primary, Decline: rapid.Bool().Draw(h.T, "declines")}

		switch rapid.IntRange(0, 9).Draw(h.T, "change") {
		case 0, 1, 2, 3: // the primary moves to the target
			*by = row.Primary
			ch.InSync = sorted(row.Target)
			if !slices.Contains(ch.InSync, ch.Primary) {
				ch.InSync = sorted(append(ch.InSync, ch.Primary))
			}
		case 4, 5, 6: // a follower takes over
			*by = rapid.SampledFrom(row.InSync).Draw(h.T, "follower")
			ch.Primary = *by
			ch.InSync = slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return id == row.Primary })
		case 7: // an arbitrary change, probably invalid
			ch.Epoch = partition.Epoch(rapid.Uint64Range(0, uint64(row.Epoch)).Draw(h.T, "epoch"))
			ch.Primary = h.node("primary")
			ch.InSync = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) partition.NodeID {
				return partition.NodeID(rapid.IntRange(1, historyNodes).Draw(t, "id"))
			}), 0, 4).Draw(h.T, "in sync")
		default: // the primary hands over, or begins a new term
			*by = row.Primary
			ch.Primary = rapid.SampledFrom(row.InSync).Draw(h.T, "successor")
			ch.InSync, ch.NewTerm = row.InSync, true
		}

		c.Changes = append(c.Changes, ch)
	}
	return c
}

// apply applies the command to both states, and checks the invariants. State b gets the command after encoding and
// decoding.
func (h *history) apply(by header, c command) {
	entry := encodeCommand(by, c)
	by2, c2, err := decodeCommand(entry)
	if err != nil || by2 != by {
		h.Fatalf("%+v %+v: decoded %+v, %v", by, c, by2, err)
	}
	before := seal(h.a)
	prev, err := readState(bytes.NewReader(before))
	if err != nil {
		h.Fatalf("snapshot of %+v: %v", h.a.Map, err)
	}
	if rapid.IntRange(0, 4).Draw(h.T, "restore") == 0 {
		h.b, _ = readState(bytes.NewReader(before))
	}
	result, result2 := h.a.apply(by, c), h.b.apply(by2, c2)
	after := seal(h.a)
	if result != result2 || !bytes.Equal(after, seal(h.b)) {
		h.Fatalf("replicas differ after %+v %+v: %v, %v\n%+v\n%+v", by, c, result, result2, h.a.Map, h.b.Map)
	}
	checkState(h, h.a)
	if prev.Map != nil {
		checkStep(h, prev, h.a, by, c, result)
	}
}

// checkState checks the invariants of a single state.
func checkState(t rapid.TB, s *State) {
	m := s.Map
	if len(s.Last) != len(m.Peers) {
		t.Fatalf("%d peers, last commands of %d", len(m.Peers), len(s.Last))
	}
	if !slices.IsSortedFunc(m.Peers, func(a, b partition.Peer) int { return cmp.Compare(a.ID, b.ID) }) {
		t.Fatalf("peers out of order: %+v", m.Peers)
	}

	for _, p := range m.Peers {
		last, ok := s.Last[p.ID]
		if !ok || s.isGone(p.ID) || last.Incarnation > p.Incarnation && last.Result != ErrOldRelease ||
			p.State == partition.Leaving && !m.HasReplicas(p.ID) || (p.MarkedDown || p.AllowsFewUp) && p.State != partition.Leaving {
			t.Fatalf("peer %+v, last command %+v, gone %v", p, last, s.Gone)
		}
	}

	for i, row := range m.Rows {
		valid := row.MinInSync >= 1 && row.MinInSync <= MinInSync(m) &&
			slices.Contains(row.InSync, row.Primary) && slices.IsSorted(row.InSync) &&
			uint64(row.Term) <= uint64(row.Epoch) && uint64(row.Epoch) <= uint64(m.Version)
		for _, id := range row.InSync {
			_, peer := m.Peer(id)
			valid = valid && peer
		}
		for _, id := range row.Target {
			p, peer := m.Peer(id)
			valid = valid && peer && p.State != partition.Leaving
		}
		for _, id := range row.Former {
			p, peer := m.Peer(id)
			mayStay := p.State != partition.Leaving || m.Level >= partition.CopiesLevel && !p.Forgotten
			valid = valid && peer && mayStay && !slices.Contains(row.InSync, id) && m.Level >= partition.SpreadLevel
		}

		if !valid {
			t.Fatalf("partition %d: %+v\npeers %+v", i, row, m.Peers)
		}
	}
}

// checkStep checks the invariants of a transition.
func checkStep(h *history, prev, next *State, by header, c command, result Refusal) {
	last, isPeer := prev.Last[by.Proposer]
	if now, ok := next.Last[by.Proposer]; ok && now != last && (!isPeer || !by.after(last) || now != lastCommand{by.Incarnation, by.Number, result}) {
		h.Fatalf("%T under number %+v, after %+v, left %+v", c, by, last, now)
	}

	if prev.Map.Version == next.Map.Version {
		if !reflect.DeepEqual(prev.Map, next.Map) {
			h.Fatalf("%T, %v, changed the map and not its version", c, result)
		}
		return
	}

	if result != 0 || !isPeer || !by.after(last) || next.Map.Version != prev.Map.Version+1 || next.Map.Timestamp < prev.Map.Timestamp {
		h.Fatalf("%T, %v: version %d after %d", c, result, next.Map.Version, prev.Map.Version)
	}
	if prev.Map.HasZones() && !next.Map.HasZones() {
		h.Fatalf("%T: zones do not count any more: %+v became %+v", c, prev.Map.Peers, next.Map.Peers)
	}

	for _, p := range prev.Map.Peers {
		if q, ok := next.Map.Peer(p.ID); !ok && !next.isGone(p.ID) || ok && q.Incarnation < p.Incarnation {
			h.Fatalf("%T: peer %+v became %+v", c, p, q)
		}
	}

	for i := range next.Map.Rows {
		if prev.Map.Level >= partition.CopiesLevel {
			checkCopiesKept(h, prev.Map, i, c)
		}
		if prev, next := &prev.Map.Rows[i], &next.Map.Rows[i]; prev.LostAt() != next.LostAt() {
			checkRestartedRow(h, partition.ID(i), prev, c)
		} else {
			checkRowStep(h, prev, next, h.a.Map, by, c)
		}
	}
}

// checkCopiesKept checks P25: a row stops listing a replica only while two others are in sync and up, if two are wanted.
func checkCopiesKept(h *history, before *partition.Map, i int, c command) {
	m, prev, next := h.a.Map, &before.Rows[i], &h.a.Map.Rows[i]
	up := len(slices.DeleteFunc(slices.Clone(next.InSync), m.IsDown))
	for _, id := range slices.Concat(prev.InSync, prev.Former) {
		if next.HasData(id) || up >= min(2, m.WantedReplicas()) {
			continue
		}

		was, _ := before.Peer(id)
		now, _ := m.Peer(id)
		hasDeclined := next.LostAt() != prev.LostAt() && prev.Unclean && id == prev.Primary
		if !was.Forgotten && !now.Forgotten && !forgets(c, was) && !hasDeclined && !(up > 0 && allowsFewUp(c, was)) {
			h.Fatalf("%T gave up the replica on %+v: %+v became %+v\npeers %+v", c, was, *prev, *next, m.Peers)
		}
	}
}

// forgets reports whether a command removes a peer by force.
func forgets(c command, p partition.Peer) bool {
	switch c := c.(type) {
	case *ForgetPeer:
		return c.ID == p.ID
	case *RemovePeer:
		return c.ID == p.ID && p.State != partition.Active
	case *AddPeer:
		return c.Name == p.Name
	}
	return false
}

func allowsFewUp(c command, p partition.Peer) bool {
	leave, ok := c.(*RemovePeer)
	return p.AllowsFewUp || ok && leave.ID == p.ID && leave.AllowsFewUp
}

// checkRestartedRow checks a partition that lost data: an operator gave it up, and it is empty only if it had no
// former replica.
func checkRestartedRow(h *history, id partition.ID, prev *partition.Row, c command) {
	m, row := h.a.Map, &h.a.Map.Rows[id]
	v := uint64(m.Version)
	at, _ := m.Peer(row.Primary)
	f, ok := c.(*ForgetPeer)
	_, declined := c.(*changeReplicas)
	valid := ok && f.GiveUp || declined && prev.Unclean
	if row.Unclean {
		valid = valid && uint64(row.RolledBackAt) == v && (len(prev.Former) == 0 || row.Primary == prev.Former[0])
	} else {
		valid = valid && uint64(row.ResetAt) == v && len(prev.Former) == 0 && (at.State == partition.Active || declined)
	}
	if !valid || len(row.InSync) != 1 || row.MinInSync != 1 || uint64(row.Epoch) != v || uint64(row.Term) != v {
		h.Fatalf("%+v at version %d: partition %d restarted as %+v, at %+v", c, v, id, *row, at)
	}
}

func checkRowStep(h *history, prev, next *partition.Row, m *partition.Map, by header, c command) {
	v := uint64(m.Version)
	inSyncMoved := !slices.Equal(prev.InSync, next.InSync)
	termMoved := prev.Term != next.Term
	moved := inSyncMoved || termMoved || prev.Primary != next.Primary

	valid := next.Epoch == prev.Epoch
	if moved {
		valid = uint64(next.Epoch) == v
	}
	if termMoved {
		valid = valid && uint64(next.Term) == v
	}
	if prev.Primary != next.Primary {
		valid = valid && termMoved && slices.Contains(prev.InSync, next.Primary)
	}

	_, changes := c.(*changeReplicas)
	_, up := c.(*peerUp)
	if moved && !changes && !(up && termMoved && !inSyncMoved && prev.Primary == by.Proposer) {
		valid = false
	}

	for _, id := range next.InSync {
		if !slices.Contains(prev.InSync, id) && by.Proposer != prev.Primary {
			valid = false
		}
	}
	if by.Proposer != prev.Primary && moved && slices.Contains(next.InSync, prev.Primary) {
		valid = false
	}
	if by.Proposer == prev.Primary && !slices.Contains(next.InSync, prev.Primary) {
		valid = false
	}

	_, configures := c.(*ChangeSettings)
	isComplete := (moved || configures) && len(next.InSync) >= m.WantedReplicas()
	hasSecondCopy := m.Level >= partition.CopiesLevel && len(next.InSync) >= 2
	if next.MinInSync > prev.MinInSync && !isComplete && !(hasSecondCopy && next.MinInSync == 2) {
		valid = false
	}
	if hasSecondCopy && m.WantedReplicas() >= 3 && next.MinInSync < 2 {
		valid = false
	}
	if next.MinInSync < prev.MinInSync && next.MinInSync != MinInSync(m) {
		valid = false
	}

	if !valid {
		h.Fatalf("%+v %T at version %d: %+v became %+v", by, c, v, *prev, *next)
	}
}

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
)

// history draws commands, mostly sensible ones, and checks after each what must hold of any two states that
// follow each other.
type history struct {
	*rapid.T
	a, b   *State // two replicas
	number map[partition.NodeID]uint64
	inc    map[partition.NodeID]partition.Incarnation // that a node has started in
}

const historyNodes = 7

// TestAnyHistoryKeepsTheInvariants applies random histories on two replicas, one of which is restored from a
// snapshot now and then.
func TestAnyHistoryKeepsTheInvariants(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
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

// level draws the level of a node's release. Few nodes have an old one, because it is refused later.
func (h *history) level() partition.Level {
	return partition.SpreadLevel - partition.Level(max(0, rapid.IntRange(-7, 2).Draw(h.T, "age")))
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
		return &closeStamp{partition.Stamp(rapid.IntRange(0, 99).Draw(h.T, "stamp"))}
	case 0, 1, 2:
		id := h.node("id")
		return &AddPeer{
			ID: id, JoinID: rapid.Uint64Range(1, 12).Draw(h.T, "join"), Stamp: partition.Stamp(rapid.IntRange(0, 99).Draw(h.T, "stamp")),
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
		return &RemovePeer{h.node("id")}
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

// drawChanges draws changes that a live primary or backup would propose, with faults among them.
func (h *history) drawChanges(by *partition.NodeID) command {
	c := &changeCopies{}
	for range rapid.IntRange(1, 4).Draw(h.T, "changes") {
		p := partition.ID(rapid.IntRange(0, len(h.a.Map.Table)-1).Draw(h.T, "partition"))
		row := &h.a.Map.Table[p]
		ch := partition.Change{Partition: p, Epoch: row.Epoch, Primary: row.Primary, Decline: rapid.Bool().Draw(h.T, "declines")}
		switch rapid.IntRange(0, 9).Draw(h.T, "change") {
		case 0, 1, 2, 3: // the primary moves to the target
			*by = row.Primary
			ch.InSync = sorted(row.Target)
			if !slices.Contains(ch.InSync, ch.Primary) {
				ch.InSync = sorted(append(ch.InSync, ch.Primary))
			}
		case 4, 5, 6: // a backup takes over
			*by = rapid.SampledFrom(row.InSync).Draw(h.T, "backup")
			ch.Primary = *by
			ch.InSync = slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return id == row.Primary })
		case 7: // anything
			ch.Epoch = partition.Epoch(rapid.Uint64Range(0, uint64(row.Epoch)).Draw(h.T, "epoch"))
			ch.Primary = h.node("primary")
			ch.InSync = rapid.SliceOfN(rapid.Custom(func(t *rapid.T) partition.NodeID {
				return partition.NodeID(rapid.IntRange(1, historyNodes).Draw(t, "id"))
			}), 0, 4).Draw(h.T, "in sync")
		default: // the primary hands over, or begins anew
			*by = row.Primary
			ch.Primary = rapid.SampledFrom(row.InSync).Draw(h.T, "successor")
			ch.InSync, ch.NewTerm = row.InSync, true
		}
		c.Changes = append(c.Changes, ch)
	}
	return c
}

// apply applies the command, as the log carries it, on both replicas.
func (h *history) apply(by header, c command) {
	entry := encodeCommand(by, c)
	by2, c2, err := decodeCommand(entry)
	if err != nil || by2 != by {
		h.Fatalf("%+v %+v: decoded %+v, %v", by, c, by2, err)
	}
	before := seal(h.a)
	was, err := readState(bytes.NewReader(before))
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
	if was.Map != nil {
		checkStep(h, was, h.a, by, c, result)
	}
}

// checkState checks what holds of every state.
func checkState(t rapid.TB, s *State) {
	m := s.Map
	if len(s.Last) != len(m.Peers) {
		t.Fatalf("%d peers, progress of %d", len(m.Peers), len(s.Last))
	}
	if !slices.IsSortedFunc(m.Peers, func(a, b partition.Peer) int { return cmp.Compare(a.ID, b.ID) }) {
		t.Fatalf("peers out of order: %+v", m.Peers)
	}
	for _, p := range m.Peers {
		last, ok := s.Last[p.ID]
		if !ok || s.isGone(p.ID) || last.Incarnation > p.Incarnation && last.Result != ErrOldRelease ||
			p.State == partition.Leaving && !m.HasCopies(p.ID) || p.Silent && p.State != partition.Leaving {
			t.Fatalf("peer %+v, progress %+v, gone %v", p, last, s.Gone)
		}
	}
	for i, row := range m.Table {
		fit := row.MinInSync >= 1 && row.MinInSync <= minInSync(m.WantedCopies()) &&
			slices.Contains(row.InSync, row.Primary) && slices.IsSorted(row.InSync) &&
			uint64(row.Term) <= uint64(row.Epoch) && uint64(row.Epoch) <= uint64(m.Version)
		for _, id := range row.InSync {
			_, peer := m.Peer(id)
			fit = fit && peer
		}
		for _, id := range row.Target {
			p, peer := m.Peer(id)
			fit = fit && peer && p.State != partition.Leaving
		}
		for _, id := range row.Former {
			p, peer := m.Peer(id)
			fit = fit && peer && p.State != partition.Leaving && !slices.Contains(row.InSync, id) && m.Level >= partition.SpreadLevel
		}
		if !fit {
			t.Fatalf("partition %d: %+v\npeers %+v", i, row, m.Peers)
		}
	}
}

// checkStep checks what holds of two states that follow each other.
func checkStep(h *history, was, is *State, by header, c command, result Refusal) {
	last, isPeer := was.Last[by.Proposer]
	if now, ok := is.Last[by.Proposer]; ok && now != last && (!isPeer || !by.after(last) || now != lastCommand{by.Incarnation, by.Number, result}) {
		h.Fatalf("%T under number %+v, after %+v, left %+v", c, by, last, now)
	}
	if was.Map.Version == is.Map.Version {
		if !reflect.DeepEqual(was.Map, is.Map) {
			h.Fatalf("%T, %v, changed the map and not its version", c, result)
		}
		return
	}
	if result != 0 || !isPeer || !by.after(last) || is.Map.Version != was.Map.Version+1 || is.Map.Stamp < was.Map.Stamp {
		h.Fatalf("%T, %v: version %d after %d", c, result, is.Map.Version, was.Map.Version)
	}
	if was.Map.HasZones() && !is.Map.HasZones() {
		h.Fatalf("%T: zones do not count any more: %+v became %+v", c, was.Map.Peers, is.Map.Peers)
	}
	for _, p := range was.Map.Peers {
		if q, ok := is.Map.Peer(p.ID); !ok && !is.isGone(p.ID) || ok && q.Incarnation < p.Incarnation {
			h.Fatalf("%T: peer %+v became %+v", c, p, q)
		}
	}
	for i := range is.Map.Table {
		if was, is := &was.Map.Table[i], &is.Map.Table[i]; was.LostAt() != is.LostAt() {
			checkBirth(h, partition.ID(i), was, c)
		} else {
			checkRowStep(h, was, is, h.a.Map, by, c)
		}
	}
}

// checkBirth checks a partition that has begun anew: on an operator's word, and empty only without a former replica.
func checkBirth(h *history, id partition.ID, was *partition.Row, c command) {
	m, row := h.a.Map, &h.a.Map.Table[id]
	v := uint64(m.Version)
	at, _ := m.Peer(row.Primary)
	f, ok := c.(*ForgetPeer)
	_, declined := c.(*changeCopies)
	fit := ok && f.GiveUp || declined && was.Unclean
	if row.Unclean {
		fit = fit && uint64(row.RolledBackAt) == v && (len(was.Former) == 0 || row.Primary == was.Former[0])
	} else {
		fit = fit && uint64(row.ResetAt) == v && len(was.Former) == 0 && (at.State == partition.Active || declined)
	}
	if !fit || len(row.InSync) != 1 || row.MinInSync != 1 || uint64(row.Epoch) != v || uint64(row.Term) != v {
		h.Fatalf("%+v at version %d: partition %d was born as %+v, at %+v", c, v, id, *row, at)
	}
}

func checkRowStep(h *history, was, is *partition.Row, m *partition.Map, by header, c command) {
	v := uint64(m.Version)
	inSyncMoved := !slices.Equal(was.InSync, is.InSync)
	termMoved := was.Term != is.Term
	moved := inSyncMoved || termMoved || was.Primary != is.Primary
	fit := is.Epoch == was.Epoch
	if moved {
		fit = uint64(is.Epoch) == v
	}
	if termMoved {
		fit = fit && uint64(is.Term) == v
	}
	if was.Primary != is.Primary {
		fit = fit && termMoved && slices.Contains(was.InSync, is.Primary)
	}
	_, changes := c.(*changeCopies)
	_, up := c.(*peerUp)
	if moved && !changes && !(up && termMoved && !inSyncMoved && was.Primary == by.Proposer) {
		fit = false
	}
	for _, id := range is.InSync {
		if !slices.Contains(was.InSync, id) && by.Proposer != was.Primary {
			fit = false
		}
	}
	if by.Proposer != was.Primary && moved && slices.Contains(is.InSync, was.Primary) {
		fit = false
	}
	if by.Proposer == was.Primary && !slices.Contains(is.InSync, was.Primary) {
		fit = false
	}
	_, configures := c.(*ChangeSettings)
	if is.MinInSync > was.MinInSync && (!moved && !configures || len(is.InSync) < m.WantedCopies()) {
		fit = false
	}
	if is.MinInSync < was.MinInSync && is.MinInSync != minInSync(m.WantedCopies()) {
		fit = false
	}
	if !fit {
		h.Fatalf("%+v %T at version %d: %+v became %+v", by, c, v, *was, *is)
	}
}

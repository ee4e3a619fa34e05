package fsm

import (
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"testing"

	"pipelinedht/partition"
)

// A node that applied an old entry differently would diverge from its peers, or from its own earlier map. Each checksum covers
// all states of some fixed logs of one level. Once a level is released, neither its checksum nor drawCommand may change.
func TestLogsOfEachLevelReplayUnchanged(t *testing.T) {
	checksums := map[partition.Level]uint32{
		1:  0xdd9c4cc4,
		3:  0x10bef4d7,
		4:  0x66359f51,
		6:  0xe0fdee20,
		13: 0xe0fdee20,
		14: 0x49d3ff90,
		15: 0x49d3ff90,
	}
	if _, ok := checksums[partition.NewestLevel]; !ok {
		t.Errorf("add a checksum for level %d", partition.NewestLevel)
	}
	for level, want := range checksums {
		if got := replayFixedLogs(level); got != want {
			t.Errorf("level %d: the states have the checksum %#08x, want %#08x", level, got, want)
		}
	}
}

func replayFixedLogs(level partition.Level) uint32 {
	const logs, commands = 12, 80
	sum := crc32.NewIEEE()
	for seed := range uint64(logs) {
		random, s := rand.New(rand.NewPCG(seed, 0)), &State{}
		zones := [][]string{{""}, {"x", "y"}, {"x", "y", "z"}}[seed%3]
		s.apply(header{1, 1, 0}, &bootstrap{Cluster: 9, Name: "n1", Address: "h1:1", Level: level, Zone: zones[0],
			Settings: partition.Settings{Partitions: 8, Replicas: 3, Hash: "xxhash64"}})

		for number := uint64(1); number <= commands; number++ {
			by, c := drawCommand(random, s.Map, zones)
			fmt.Fprint(sum, uint8(s.apply(header{by, 1, number}, c)), s.Map.Version)
			for _, p := range s.Map.Peers {
				fmt.Fprint(sum, p.ID, uint8(p.State), p.MarkedDown, p.Forgotten)
			}
			sum.Write(marshal(s.Map.Rows))
		}
	}
	return sum.Sum32()
}

// drawCommand returns a command that is mostly valid, and its proposer.
func drawCommand(random *rand.Rand, m *partition.Map, zones []string) (partition.NodeID, command) {
	anyPeer := func() partition.NodeID { return m.Peers[random.IntN(len(m.Peers))].ID }
	by, other := anyPeer(), anyPeer()

	kind := random.IntN(16)
	if m.Level < partition.CapacityLevel && (kind == 3 || kind == 8 || kind == 9) {
		kind = 0 // no node proposes these commands at that level
	}

	switch kind {
	case 0, 1:
		id := partition.NodeID(m.Version + 1)
		return by, &AddPeer{ID: id, JoinID: uint64(id), Name: fmt.Sprint("n", id), Address: fmt.Sprint("h", id, ":1"),
			Level: m.Level, Zone: zones[random.IntN(len(zones))], Weight: random.IntN(3)}
	case 2:
		return by, &RemovePeer{ID: by, AllowsFewUp: random.IntN(2) == 0}
	case 3:
		return by, &CancelLeave{ID: other}
	case 4:
		return by, &ForgetPeer{ID: other, GiveUp: random.IntN(2) == 0}
	case 5, 6, 7:
		return by, &peerState{other, 1, []peerChange{peerDown, peerDown, peerBack, peerReplaced}[random.IntN(4)]}
	case 8:
		return by, &ChangeSettings{Replicas: 1 + random.IntN(5)}
	case 9:
		return by, &LimitReplicas{Limit: 4 + random.IntN(8), Discard: true}
	}
	return by, drawChangesOf(random, m, by)
}

// drawChangesOf lets a node take over some partitions, and move or shrink those for which it is the primary.
func drawChangesOf(random *rand.Rand, m *partition.Map, by partition.NodeID) command {
	c := &changeReplicas{}
	for i, row := range m.Rows {
		ch := partition.Change{Partition: partition.ID(i), Epoch: row.Epoch, Primary: by, Decline: random.IntN(4) == 0}
		dropped := row.InSync[random.IntN(len(row.InSync))]
		if by != row.Primary {
			dropped = row.Primary
		}

		if random.IntN(3) == 0 {
			ch.InSync = slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return id == dropped })
		} else {
			ch.InSync = slices.Compact(sorted(append(slices.Clone(row.Target), row.Primary)))
		}
		c.Changes = append(c.Changes, ch)
	}
	return c
}

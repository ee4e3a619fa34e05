package fsm

import (
	"encoding/binary"
	"hash/crc32"
	"maps"
	"slices"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
)

// maxChecksums is how many recent checksums a digest contains. Several are needed because nodes apply an entry at slightly
// different times. The digest must stay small, because it shares a connection with heartbeats.
const maxChecksums = 8

// digest summarizes what a node has applied, so that other nodes can check it against their own state. See divergence.go.
type digest struct {
	Name   string `json:"Name"`
	Fenced bool   `json:"Fenced,omitempty"` // if true, all fields below are empty

	// Checksums covers the latest applied entries, oldest first. It is empty until the node has a map.
	Checksums []mapChecksum `json:"Checksums,omitempty"`
	// Voters lists the voters in the latest applied Raft configuration.
	Voters []partition.NodeID `json:"Voters,omitempty"`
	// Incarnations contains each peer's latest incarnation (start number), according to the partition map.
	Incarnations map[partition.NodeID]partition.Incarnation `json:"Incarnations,omitempty"`
	// UpAt contains, for each peer, the map version that recorded the peer's latest start.
	UpAt    map[partition.NodeID]partition.RingVersion `json:"UpAt,omitempty"`
	Version partition.RingVersion                      `json:"Version,omitempty"`

	Term uint64 `json:"Term,omitempty"` // the current Raft term
	// LeaderLastIndex is the end of the node's log if the node is the leader of Term, and otherwise 0.
	LeaderLastIndex uint64 `json:"LeaderLastIndex,omitempty"`
}

// mapChecksum is the checksum of the partition map after the Raft entry at Index.
type mapChecksum struct {
	Index uint64 `json:"Index"`
	Sum   uint32 `json:"Sum"`
}

// checksumOf returns a checksum of the map fields that every release computes identically from the same log. Never
// change this function, or healthy nodes would be fenced during a rolling upgrade.
func checksumOf(m *partition.Map) uint32 {
	b := make([]byte, 0, 64*len(m.Rows))
	add := func(numbers ...uint64) {
		for _, n := range numbers {
			b = binary.BigEndian.AppendUint64(b, n)
		}
	}

	add(uint64(m.Version), uint64(len(m.Peers)))
	for _, p := range m.Peers {
		add(uint64(p.ID), uint64(p.Incarnation))
	}
	for i := range m.Rows {
		row := &m.Rows[i]
		add(uint64(row.Epoch), uint64(row.Term), uint64(row.Primary), uint64(len(row.InSync)))
		for _, id := range row.InSync {
			add(uint64(id))
		}
	}
	return crc32.Checksum(b, castagnoli)
}

// digestOf returns a digest with the given checksums and the peer incarnations from m. m may be nil.
func digestOf(m *partition.Map, checksums []mapChecksum) *digest {
	d := &digest{Checksums: checksums, Incarnations: make(map[partition.NodeID]partition.Incarnation)}
	if m != nil {
		d.Version = m.Version
		d.UpAt = make(map[partition.NodeID]partition.RingVersion)
		for _, p := range m.Peers {
			d.Incarnations[p.ID] = p.Incarnation
			d.UpAt[p.ID] = p.UpAt
		}
	}
	return d
}

func (m *machine) recordChecksumLocked(index uint64) {
	if m.state.Map != nil {
		m.checksums = append(m.checksums, mapChecksum{index, checksumOf(m.state.Map)})
		m.checksums = m.checksums[max(0, len(m.checksums)-maxChecksums):]
	}
	if known := m.knownCommit.Load(); known != nil && index >= known.appliedIndex() {
		m.knownCommit.Store(nil)
	}
}

// digest returns the fields of this node's digest that depend on committed entries. If one of the given nodes was never
// a peer according to the local log, it is listed with incarnation 0. That lets compareDigests detect a log that has
// lost the node's join.
func (m *machine) digest(nodes ...partition.NodeID) *digest {
	m.mu.Lock()
	defer m.mu.Unlock()
	if known := m.knownCommit.Load(); known != nil {
		d := *known
		d.Incarnations, d.UpAt = maps.Clone(d.Incarnations), maps.Clone(d.UpAt)
		return &d
	}

	d := digestOf(m.state.Map, slices.Clone(m.checksums))
	d.Voters = m.voters
	for _, id := range nodes {
		if !m.state.Map.HasPeer(id) && !m.state.isGone(id) {
			d.Incarnations[id] = 0
		}
	}
	return d
}

func votersOf(c raft.Configuration) (voters []partition.NodeID) {
	for _, s := range serversOf(c) {
		if s.voter {
			voters = append(voters, s.id)
		}
	}
	return voters
}

// appliedIndex returns the index of the last entry that the digest covers, or 0 if the node has no map.
func (d *digest) appliedIndex() uint64 {
	if len(d.Checksums) == 0 {
		return 0
	}
	return d.Checksums[len(d.Checksums)-1].Index
}

// verdict is the result of comparing two digests.
type verdict uint8

const (
	inconclusive verdict = iota // one node has no map, or lags too far behind
	agree
	conflict // the two states cannot result from the same log
)

// compareDigests reports whether two nodes' states can result from the same Raft log. The digests may have been taken
// at different times.
func compareDigests(a, b *digest) verdict {
	earlier, later := a, b
	if a.appliedIndex() > b.appliedIndex() {
		earlier, later = b, a
	}
	if earlier.appliedIndex() == 0 {
		return inconclusive
	}

	last := earlier.Checksums[len(earlier.Checksums)-1]
	for _, c := range slices.Backward(later.Checksums) {
		if c.Index > last.Index {
			continue
		}
		if c.Sum != last.Sum {
			return conflict
		}
		return agree
	}

	// The digests' checksums cover no common index, so compare incarnations, which never decrease along one log. A node
	// restored from a disk image starts with a new incarnation, which the other log lacks.
	for id, incarnation := range later.Incarnations {
		if incarnation < earlier.Incarnations[id] {
			return conflict
		}
	}

	// The restored nodes' log may instead be the longer one. Then the later digest records a peer's start at a map
	// version that the earlier digest has also reached, but with a different incarnation.
	for id, upAt := range later.UpAt {
		incarnation, listed := earlier.Incarnations[id]
		if listed && upAt <= earlier.Version && incarnation != later.Incarnations[id] {
			return conflict
		}
	}
	return inconclusive
}

// compareWithResponse compares this node's digest d with another node's digest that was requested after d was taken.
//
// That order allows a check that compareDigests cannot make. Every entry that this node had applied was committed in
// d.Term or earlier, so the leader of that or a later term must have it (Raft's Leader Completeness). A deposed leader
// of an earlier term need not.
func (d *digest) compareWithResponse(response *digest) verdict {
	isCurrentLeader := response.LeaderLastIndex > 0 && response.Term >= d.Term
	if isCurrentLeader && response.LeaderLastIndex < d.appliedIndex() {
		return conflict
	}
	return compareDigests(d, response)
}

// hasMajorityAgainst reports whether a majority of d's voters agree with d, and not with the opponent. A lagging voter
// that agrees with both counts for neither. A sole voter does not count as a majority, because an early disk image of a
// cluster's first node lists only that node as a voter.
func (d *digest) hasMajorityAgainst(opponent *digest, all map[partition.NodeID]*digest) bool {
	supporters := 0
	for _, id := range d.Voters {
		voter := all[id]
		if voter != nil && compareDigests(voter, d) == agree && compareDigests(voter, opponent) != agree {
			supporters++
		}
	}
	return supporters > 1 && 2*supporters > len(d.Voters)
}

// isOutvoted reports whether one of a node's opponents has a majority of its voters behind it, while no other node has a
// majority against that opponent. all contains the digests of the node, its opponents and the other nodes.
func isOutvoted(own *digest, opponents []*digest, all map[partition.NodeID]*digest) bool {
	return slices.ContainsFunc(opponents, func(opponent *digest) bool {
		for _, other := range all {
			if other.hasMajorityAgainst(opponent, all) {
				return false
			}
		}
		return opponent.hasMajorityAgainst(own, all)
	})
}

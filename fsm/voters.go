package fsm

import (
	"cmp"
	"slices"

	"pipelinedht/partition"
)

// maxVoters limits the voters. All other peers are non-voters.
const maxVoters = 5

// server is one entry of Raft's configuration.
type server struct {
	id    partition.NodeID
	voter bool
}

// group is the input of voter selection: Raft's configuration, the map's peers, and the leader's view of them.
type group struct {
	self            partition.NodeID
	servers         []server
	peers           []partition.Peer
	live            func(partition.NodeID) bool // has replied recently, or this leader is too new to know
	repliedRecently func(partition.NodeID) bool // has replied within the leader's lease
	ready           func(partition.NodeID) bool // has caught up, and may be promoted
	stopping        func(partition.NodeID) bool // has announced its stop
}

// stepKind is a kind of change to Raft's configuration.
type stepKind uint8

const (
	stepNone stepKind = iota
	stepAdd           // add a non-voter
	stepPromote
	stepDemote
	stepRemove   // remove a non-voter
	stepHandOver // transfer the leadership
)

type step struct {
	kind stepKind
	id   partition.NodeID
}

// nextStep returns the next single change that brings Raft's configuration closer to the map, by these rules:
//
//   - The servers are exactly the peers. A voter is demoted before it is removed, and a leader hands over first.
//   - Up to maxVoters peers vote. The number of voters is odd, except in a two-node cluster. See desiredVoters.
//   - No step leaves the live voters without a quorum. A new voter counts immediately.
//   - A voter's successor is promoted before the voter is demoted, so there may briefly be an extra voter. In the
//     opposite order, three voters would first become two. If one of the two had just died unnoticed, the quorum would
//     be lost, and the demoted server could not restore it.
func (g *group) nextStep() step {
	for _, p := range g.peers {
		if !slices.ContainsFunc(g.servers, func(s server) bool { return s.id == p.ID }) {
			return step{stepAdd, p.ID}
		}
	}

	want := g.desiredVoters()
	for _, id := range want {
		if !g.isVoter(id) && g.voterCount() <= maxVoters && g.keepsQuorum(step{stepPromote, id}) {
			return step{stepPromote, id}
		}
	}

	for _, s := range g.servers {
		if s.id == g.self {
			continue
		}
		if _, isPeer := peerIndex(g.peers, s.id); !s.voter && !isPeer {
			return step{stepRemove, s.id}
		}
		if s.voter && !slices.Contains(want, s.id) && g.keepsQuorum(step{stepDemote, s.id}) {
			return step{stepDemote, s.id}
		}
	}

	if len(want) > 0 && !slices.Contains(want, g.self) {
		return step{kind: stepHandOver}
	}
	return step{}
}

// desiredVoters returns the servers that should vote.
//
// A server that stops or fails loses its vote only if another server can take it. Otherwise the nodes that stop last
// would collect all votes, and after a full shutdown the others could not restart without them. Example: 1, 2 and 3
// vote, and are stopped in this order. Any two of them can restart the cluster.
//
// Two voters are the exception. Neither can continue without the other, so the one that stops gives up its vote.
//
// Zones can be unequal. Example: three of five nodes are in one zone. If all five voted, the loss of that zone would
// lose the quorum. So only three vote, one in each zone.
func (g *group) desiredVoters() []partition.NodeID {
	order := g.candidates()
	for {
		n := min(len(order), maxVoters)
		if n > 2 && n%2 == 0 {
			n-- // for even n, n voters tolerate no more failures than n-1
		}
		if n > 3 && g.hasZones() && g.dependsOnOneZone(order[:n]) && !g.dependsOnOneZone(order[:n-2]) {
			n -= 2
		}

		unavailable := 0
		last := 0
		for i, id := range order[:n] {
			if !g.isLive(id) || (n == 2 && g.stopping(id)) {
				unavailable++
				last = i
			}
		}

		if n < 2 || 2*unavailable < n {
			return order[:n]
		}
		// Drop an unavailable candidate, or the quorum would be lost once the leaving voters are gone.
		order = slices.Delete(order, last, last+1)
	}
}

// candidates returns the servers that may vote, best first: this node, other live voters, stopping voters, ready
// non-voters, and finally unresponsive voters. With zones, group.spread reorders the live servers.
func (g *group) candidates() []partition.NodeID {
	const (
		rankSelf = iota
		rankVoter
		rankStopping
		rankNonvoter
	)

	rank := make(map[partition.NodeID]int)
	var live, dead []partition.NodeID
	for _, s := range g.servers {
		i, isPeer := peerIndex(g.peers, s.id)
		switch {
		case !isPeer || g.peers[i].State == partition.Leaving:
			continue
		case s.voter && !g.isLive(s.id):
			dead = append(dead, s.id)
			continue
		case s.voter && g.stopping(s.id):
			rank[s.id] = rankStopping
		case s.voter && s.id != g.self:
			rank[s.id] = rankVoter
		case s.voter:
			rank[s.id] = rankSelf
		case g.isLive(s.id) && g.ready(s.id) && !g.stopping(s.id):
			rank[s.id] = rankNonvoter
		default:
			continue
		}
		live = append(live, s.id)
	}

	slices.SortFunc(live, func(a, b partition.NodeID) int {
		return cmp.Or(cmp.Compare(rank[a], rank[b]), cmp.Compare(a, b))
	})
	g.spread(live)
	slices.Sort(dead)
	return append(live, dead...)
}

// spread reorders servers so that every prefix is spread as evenly as possible over the zones. It goes round-robin:
// the best server of each zone, then the second best of each, and so on. Example, with the zones a and b:
//
//	before  1a 2a 3a 4b 5b
//	after   1a 4b 2a 5b 3a
//
// Within a round, voters stay in front. So the choice is stable: once the first n vote, no other server is better.
func (g *group) spread(ids []partition.NodeID) {
	if !g.hasZones() {
		return
	}

	round := make(map[partition.NodeID]int)
	next := make(map[string]int)
	for _, id := range ids {
		i, _ := peerIndex(g.peers, id)
		zone := g.peers[i].Zone
		round[id] = next[zone]
		next[zone]++
	}
	slices.SortStableFunc(ids, func(a, b partition.NodeID) int { return cmp.Compare(round[a], round[b]) })
}

func (g *group) hasZones() bool {
	m := partition.Map{Peers: g.peers}
	return m.HasZones()
}

// dependsOnOneZone reports whether one zone has a majority of these voters.
func (g *group) dependsOnOneZone(ids []partition.NodeID) bool {
	votes := make(map[string]int)
	for _, id := range ids {
		i, _ := peerIndex(g.peers, id)
		votes[g.peers[i].Zone]++
		if 2*votes[g.peers[i].Zone] > len(ids) {
			return true
		}
	}
	return false
}

func (g *group) isLive(id partition.NodeID) bool { return id == g.self || g.live(id) }

// keepsQuorum reports whether the live voters are a quorum after the step. Only voters that have just replied count.
// Example: of three voters, one is dead and one leaves. A new leader that assumed the dead one to be live would demote
// the leaving one, and lose the quorum.
func (g *group) keepsQuorum(after step) bool {
	voters, live := 0, 0
	for _, s := range g.servers {
		votes := s.voter
		if s.id == after.id {
			votes = after.kind == stepPromote
		}
		if !votes {
			continue
		}

		voters++
		if s.id == g.self || g.repliedRecently(s.id) {
			live++
		}
	}
	return live > voters/2
}

func (g *group) voterCount() int {
	n := 0
	for _, s := range g.servers {
		if s.voter {
			n++
		}
	}
	return n
}

func (g *group) isVoter(id partition.NodeID) bool {
	return slices.Contains(g.servers, server{id, true})
}

package fsm

import (
	"cmp"
	"slices"

	"pipelinedht/partition"
)

// maxVoters is how many of the servers vote. The others only follow.
const maxVoters = 5

// server is one entry of Raft's configuration.
type server struct {
	id    partition.NodeID
	voter bool
}

// group has what the leader decides by: Raft's configuration, the map's peers, and what it has heard.
type group struct {
	self     partition.NodeID
	servers  []server
	peers    []partition.Peer
	live     func(partition.NodeID) bool // heard lately, or not yet, because this leader may be new
	heard    func(partition.NodeID) bool // heard just now
	ready    func(partition.NodeID) bool // its log is as good as the leader's
	stopping func(partition.NodeID) bool // has said that it is about to stop
}

// stepKind is what the leader does next to Raft's configuration.
type stepKind uint8

const (
	stepNone     stepKind = iota
	stepAdd               // as non-voter
	stepPromote           // non-voter to voter
	stepDemote            // voter to non-voter
	stepRemove            // a non-voter
	stepHandOver          // the leadership
)

type step struct {
	kind stepKind
	id   partition.NodeID
}

// nextStep returns the next single change that brings Raft's configuration closer to what the map asks for.
//
//   - Exactly the peers are servers. A voter is demoted before it is removed, and a leader hands over before
//     that.
//   - Up to maxVoters peers vote. Their number is odd, except that of two peers both vote. See want.
//   - No step leaves fewer live voters than a majority. A new voter counts at once.
//   - A voter's successor is promoted before the voter is demoted, so there may be one voter more meanwhile. In
//     the other order, three voters would first become two. If one of them has just died, unnoticed, the group
//     has no majority, and the return of the demoted one does not help either.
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
// A server that stops or falls silent loses its vote only if another server can take it. Otherwise the nodes
// that stop last would have all votes. After a stop of all nodes, the others could not go on without them.
// Example: 1, 2 and 3 vote, and are stopped in this order. Any two of them can go on.
//
// Neither of two voters can go on without the other. So there the one that stops gives up its vote.
//
// Zones can be unequal. Example: of five nodes, three are in one zone. If all five voted, the group could not
// go on without that zone. So only three vote, one in each zone.
func (g *group) desiredVoters() []partition.NodeID {
	order := g.candidates()
	for {
		n := min(len(order), maxVoters)
		if n > 2 && n%2 == 0 {
			n-- // one more voter would not raise the number of failures that the group survives
		}
		if n > 3 && g.hasZones() && g.dependsOnOneZone(order[:n]) && !g.dependsOnOneZone(order[:n-2]) {
			n -= 2
		}
		unavailable, last := 0, 0
		for i, id := range order[:n] {
			if !g.isLive(id) || n == 2 && g.stopping(id) {
				unavailable, last = unavailable+1, i
			}
		}
		if n < 2 || 2*unavailable < n {
			return order[:n]
		}
		order = slices.Delete(order, last, last+1) // otherwise the majority is lost once the leaving ones have left
	}
}

// candidates returns who may vote, the best first. Live voters come first, with this one before the others
// and stopping ones behind them. Then come servers that are ready to vote, then silent voters.
// Where zones count, spread changes the order of the live ones.
func (g *group) candidates() []partition.NodeID {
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
			rank[s.id] = 2
		case s.voter && s.id != g.self:
			rank[s.id] = 1
		case s.voter:
		case g.isLive(s.id) && g.ready(s.id) && !g.stopping(s.id):
			rank[s.id] = 3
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

// spread orders servers so that no zone has more of the first n than it must, for any n. It takes the best
// server of each zone, then the second one of each, and so on. Example, with the zones a and b:
//
//	before  1a 2a 3a 4b 5b
//	after   1a 4b 2a 5b 3a
//
// Of servers in the same turn, voters stay in front. So once the first n vote, no other server is better.
func (g *group) spread(ids []partition.NodeID) {
	if !g.hasZones() {
		return
	}
	round, next := make(map[partition.NodeID]int), make(map[string]int)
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

// dependsOnOneZone reports whether one zone has most of the votes if these servers vote.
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

// keepsQuorum reports whether the live voters are a majority after the step. A voter that was not heard just now
// does not count. Example: of three voters one is dead and one leaves. A new leader that took the dead one
// for live would be left alone with it.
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
		if s.id == g.self || g.heard(s.id) {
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

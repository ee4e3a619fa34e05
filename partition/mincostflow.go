package partition

import (
	"math"
	"math/rand/v2"
	"slices"
)

// flow assigns the slots of partitions to nodes, so that every node gets its share and as few slots as possible
// move. A partition's slots are its replicas, or its one role of preferred primary. This is a minimum-cost flow from
// partitions to nodes, solved by successive shortest paths (Ahuja, Magnanti, Orlin: Network Flows, section 9.7).
//
// # Excess and deficit
//
// All slots start where they were. A node with more than its share has an excess, and a node with less has a
// deficit. An unassigned slot is an excess, too. Each step takes one slot from an excess to a deficit. Most steps
// are one move: in one partition, a node with a deficit takes the slot of a node with an excess (moveDirectly).
//
// That is impossible if the node with the deficit is in all these partitions already, because no node may be in a
// partition twice. Example: three partitions with two replicas each, on the nodes a, b and c:
//
//	a b    a b    c -
//
// The share is two. Only c has a deficit. Only the third partition lacks a replica, but c is there already. An
// augmenting path of two moves helps (augment): a takes the slot in the third partition, and c takes one of a's
// other slots:
//
//	c b    a b    c a
//
// # Costs
//
// A slot costs 0 on the nodes in zeroCost, and 1 on all others. A node that gives a slot up is refunded its cost.
// Both moves above cost 1. Always following the cheapest paths minimises the total, which is the number of slots
// that moved. Later paths are never cheaper than earlier ones, so a search can stop at the first path that costs as
// much as the last.
//
// # Shares
//
// Ten slots on three nodes make shares of 3, 3 and 4. Any node may get the 4. So a node with 4 has an excess only
// while another node has 4, too, and a node with 3 has a deficit only while no node has 4.
//
// The caller can also fix the shares: for weights, or when the nodes of the flow stand for zones.
type flow struct {
	slots    [][]int // by partition: the nodes that have its slots, or unassigned
	zeroCost [][]int // by partition: the nodes for which a slot costs nothing
	allowed  [][]int // by partition: all nodes that may have a slot
	order    []int   // the partitions in random order, so that plans do not always change the first few
	random   *rand.Rand

	count []int // by node: how many slots it has
	floor []int // by node: its share, rounded down; extra is how many nodes get one more slot
	extra int
	above int // how many nodes have more than floor
	cost  int // cost of the last augmenting path; no remaining path is cheaper
}

// newFlow starts from the current slots. If share is nil, all nodes get the same share. The random numbers depend
// only on the nodes' IDs, so all nodes compute the same plan. (Go guarantees that a seed gives the same numbers in
// all releases.)
func newFlow(nodes []NodeID, share []int, slots, zeroCost, allowed [][]int) *flow {
	seed := uint64(0)
	for _, id := range nodes {
		seed ^= uint64(id)
	}

	f := &flow{slots: slots, zeroCost: zeroCost, allowed: allowed, count: make([]int, len(nodes)), floor: share}
	f.random = rand.New(rand.NewPCG(seed, uint64(len(nodes))))
	f.order = f.random.Perm(len(slots))

	total := 0
	for _, in := range slots {
		total += len(in)
		for _, n := range in {
			f.count[n]++
		}
	}

	if share == nil {
		f.floor = slices.Repeat([]int{total / (len(nodes) - 1)}, len(nodes))
		f.extra = total % (len(nodes) - 1)
	}
	for n, c := range f.count {
		if n != unassigned && c > f.floor[n] {
			f.above++
		}
	}
	return f
}

// hasExcess reports whether the node must give a slot away.
func (f *flow) hasExcess(n int) bool {
	if n == unassigned {
		return f.count[n] > 0
	}
	return f.count[n] > f.floor[n]+1 || (f.count[n] == f.floor[n]+1 && f.above > f.extra)
}

// hasDeficit reports whether the node must get another slot.
func (f *flow) hasDeficit(n int) bool {
	if n == unassigned {
		return false
	}
	return f.count[n] < f.floor[n] || (f.count[n] == f.floor[n] && f.above < f.extra)
}

// balanced reports whether every slot is assigned and every node has its share.
func (f *flow) balanced() bool {
	for n := range f.count {
		if f.hasExcess(n) {
			return false
		}
	}
	return true
}

// move gives the slot that from has in partition p to another node.
func (f *flow) move(p, from, to int) {
	f.slots[p][slices.Index(f.slots[p], from)] = to
	f.count[from]--
	f.count[to]++
	if from != unassigned && f.count[from] == f.floor[from] {
		f.above--
	}
	if f.count[to] == f.floor[to]+1 {
		f.above++
	}
}

// receiver returns the least loaded node among those that have a deficit and are not yet in partition p, or
// unassigned if there is none.
func (f *flow) receiver(p int, nodes []int) int {
	// Limit the search. The first plan makes too many choices to compare a thousand nodes for each.
	const maxCandidates = 16
	best := unassigned
	if len(nodes) == 0 {
		return best
	}

	first := f.random.IntN(len(nodes)) // a random start scatters replicas over equally loaded nodes
	for i := range nodes {
		if i >= maxCandidates && best != unassigned {
			break
		}
		n := nodes[(first+i)%len(nodes)]
		if f.hasDeficit(n) && (best == unassigned || f.count[n] < f.count[best]) && !slices.Contains(f.slots[p], n) {
			best = n
		}
	}
	return best
}

// moveDirectly repeatedly moves a slot from a node with an excess to a node with a deficit, visiting the partitions in
// turn, until no such move is left. isDonor selects the nodes that may give up a slot, and receiver chooses the new
// node.
func (f *flow) moveDirectly(isDonor func(p, node int) bool, receiver func(p int) int) {
	for moved := true; moved && !f.balanced(); {
		moved = false
		for _, p := range f.order {
			i := slices.IndexFunc(f.slots[p], func(n int) bool { return f.hasExcess(n) && isDonor(p, n) })
			if i < 0 {
				continue
			}
			if to := receiver(p); to != unassigned {
				f.move(p, f.slots[p][i], to)
				moved = true
			}
		}
	}
}

// augment follows paths from excesses to deficits, the cheapest first. It stops when the nodes are balanced,
// or when no path costs less than limit.
func (f *flow) augment(limit int) {
	for f.cost < limit && !f.balanced() {
		s := newPathSearch(f)
		if !s.run() {
			f.cost = s.minCost()
			continue
		}

		for n := range f.count {
			if f.hasDeficit(n) && s.cost[n] <= f.cost && s.isFeasible(n) {
				s.applyPath(n)
			}
		}
	}
}

// pathSearch finds the cheapest paths from the nodes with an excess to all other nodes, by Bellman-Ford. Each round
// extends the paths by at least one move, until none gets cheaper. There are no negative cycles, so it takes at most
// as many rounds as there are nodes.
type pathSearch struct {
	*flow
	cost     []int // by node: the cost of the cheapest path to it that is known; math.MaxInt if there is none
	last     []arc // by node: the last step of that path
	improved bool  // a cost has fallen in this round
	found    bool  // a path that costs flow.cost ends at a deficit
}

// arc is the last step of a path to a node. The node takes over the slot of from in partition p.
type arc struct{ p, from int }

const (
	source = -1 // value of arc.p: the path starts at this node, which has an excess
	swap   = -2 // value of arc.p: no slot moves, but the right to have floor+1 slots passes to arc.from
)

func newPathSearch(f *flow) *pathSearch {
	s := &pathSearch{flow: f, cost: make([]int, len(f.count)), last: make([]arc, len(f.count))}
	for n := range s.cost {
		s.cost[n] = math.MaxInt
		if f.hasExcess(n) {
			s.cost[n] = 0
			s.last[n] = arc{p: source}
		}
	}
	return s
}

// run searches for paths, and reports whether a path of cost flow.cost reaches a node with a deficit.
func (s *pathSearch) run() bool {
	for s.improved = true; s.improved && !s.found; {
		s.improved = false
		maxCost := slices.Max(s.cost[unassigned+1:])
		for p := range s.slots {
			from, cost := s.cheapestDonor(p)
			if cost == math.MaxInt {
				continue
			}

			for _, n := range s.zeroCost[p] {
				s.relax(n, arc{p, from}, cost)
			}
			if cost+1 >= maxCost {
				continue
			}
			for _, n := range s.allowed[p] {
				s.relax(n, arc{p, from}, cost+1)
			}
		}
		s.swapShares()
	}
	return s.found
}

// minCost returns the cost of the cheapest path to a deficit, or math.MaxInt if there is none.
func (s *pathSearch) minCost() int {
	lowest := math.MaxInt
	for n, cost := range s.cost {
		if s.hasDeficit(n) {
			lowest = min(lowest, cost)
		}
	}
	return lowest
}

// cheapestDonor returns the node that can give up its slot in partition p at the lowest cost. The cost includes the
// path to the node.
func (s *pathSearch) cheapestDonor(p int) (node, cost int) {
	cost = math.MaxInt
	for _, n := range s.slots[p] {
		c := s.cost[n]
		if c == math.MaxInt {
			continue
		}
		if n != unassigned && !slices.Contains(s.zeroCost[p], n) {
			c-- // giving up the slot refunds its cost
		}
		if c < cost {
			node, cost = n, c
		}
	}
	return node, cost
}

// relax records a path to node n if it is the cheapest so far and n is not already in the partition.
func (s *pathSearch) relax(n int, last arc, cost int) {
	if cost >= s.cost[n] || (last.p != swap && slices.Contains(s.slots[last.p], n)) {
		return
	}
	s.cost[n] = cost
	s.last[n] = last
	s.improved = true
	s.found = s.found || (cost <= s.flow.cost && s.hasDeficit(n))
}

// swapShares extends the paths that end at a node with exactly floor slots. Such a node may receive one more slot if a
// node with floor+1 slots gives one away.
func (s *pathSearch) swapShares() {
	from := unassigned
	for n, c := range s.cost {
		if n != unassigned && s.count[n] == s.floor[n] && c != math.MaxInt && (from == unassigned || c < s.cost[from]) {
			from = n
		}
	}
	for n := range s.cost {
		if from != unassigned && n != unassigned && s.count[n] == s.floor[n]+1 {
			s.relax(n, arc{swap, from}, s.cost[from])
		}
	}
}

// isFeasible reports whether all steps of the path to node n are still possible. After a search, this is true for
// the first path. The moves of that path can make other paths impossible.
func (s *pathSearch) isFeasible(n int) bool {
	for {
		a := s.last[n]
		switch a.p {
		case source:
			return s.hasExcess(n)
		case swap:
			if s.count[a.from] != s.floor[a.from] || s.count[n] != s.floor[n]+1 {
				return false
			}
		default:
			if in := s.slots[a.p]; !slices.Contains(in, a.from) || slices.Contains(in, n) {
				return false
			}
		}
		n = a.from
	}
}

// applyPath makes the moves of the path to node n.
func (s *pathSearch) applyPath(n int) {
	for a := s.last[n]; a.p != source; a = s.last[n] {
		if a.p != swap {
			s.move(a.p, a.from, n)
		}
		n = a.from
	}
}

package partition

import (
	"cmp"
	"slices"
)

// Placement without enough capacity
//
// If the nodes' limits do not allow all replicas, the plan ignores balance and rations the available space:
//
//  1. Existing replicas stay, even on a node that is above its limit.
//  2. Partitions that lack replicas get new replicas while space remains, starting with those that have the fewest.
//  3. Any remaining space is used to move replicas off nodes that are above their limits.
//
// A target can thus be shorter than the replication factor (Map.LacksRoom). The next plan adds replicas when a limit
// rises or a node joins.

// rationing is a placement in progress, for a cluster that lacks space for all replicas.
type rationing struct {
	*planner
	rows     [][]int // by partition: the nodes that will have replicas
	headroom []int   // by node: how many more replicas it may get; negative above its limit
}

// ration returns the nodes that will hold each partition's replicas, in a cluster that lacks space for all replicas.
func (p *planner) ration() [][]int {
	r := rationing{planner: p, rows: make([][]int, len(p.table)), headroom: make([]int, len(p.nodes))}
	for n, c := range p.claims {
		r.headroom[n] = c.limit
	}
	for i := range r.rows {
		r.keepExisting(i)
	}

	// The current target is tried first, so that running transfers continue.
	planned := func(i int) []int { return p.target[i] }
	all := p.all()
	candidates := []func(int) []int{planned, func(int) []int { return all }}
	for have := range p.replicas[0] {
		for _, nodes := range candidates {
			for i := range r.rows {
				if len(r.rows[i]) == have {
					r.add(i, nodes(i))
				}
			}
		}
	}

	for i := range r.rows {
		for r.relocate(i, planned(i), func(n int) bool { return !slices.Contains(planned(i), n) }) {
		}
	}
	for i := range r.rows {
		for r.relocate(i, all, func(int) bool { return true }) {
		}
	}
	return r.rows
}

// keepExisting starts partition i with the replicas that exist. If there are too many, it prefers those in sync, and
// then those of the current target.
func (r *rationing) keepExisting(i int) {
	for _, existing := range [][]int{r.inSync[i], r.indices(r.table[i].Former)} {
		for _, n := range slices.Concat(r.target[i], existing) {
			if slices.Contains(existing, n) && !slices.Contains(r.rows[i], n) && len(r.rows[i]) < r.replicas[i] {
				r.rows[i] = append(r.rows[i], n)
				r.headroom[n]--
			}
		}
	}
}

// add places a replica of partition i on one of nodes, and reports whether any had space. It prefers the zone with the
// fewest of the partition's replicas, and then the node with the most space.
func (r *rationing) add(i int, nodes []int) bool {
	best, bestNeighbours := unassigned, 0
	for _, n := range nodes {
		if r.headroom[n] <= 0 || slices.Contains(r.rows[i], n) {
			continue
		}

		neighbours := 0
		for _, other := range r.rows[i] {
			if r.zone[other] == r.zone[n] {
				neighbours++
			}
		}
		if best == unassigned || cmp.Or(cmp.Compare(bestNeighbours, neighbours), cmp.Compare(r.headroom[n], r.headroom[best])) > 0 {
			best, bestNeighbours = n, neighbours
		}
	}

	if best != unassigned {
		r.rows[i] = append(r.rows[i], best)
		r.headroom[best]--
	}
	return best != unassigned
}

// relocate moves one replica of partition i off a node that is above its limit and satisfies isDonor. The slice to
// lists the possible destinations. relocate reports whether a replica moved.
func (r *rationing) relocate(i int, to []int, isDonor func(n int) bool) bool {
	for at, n := range slices.Backward(r.rows[i]) { // replicas that are out of sync come last in the row
		if r.headroom[n] >= 0 || !isDonor(n) {
			continue
		}

		was := r.rows[i]
		r.rows[i] = slices.Concat(was[:at], was[at+1:])
		if !r.add(i, to) {
			r.rows[i] = was
			return false
		}
		r.headroom[n]++
		return true
	}
	return false
}

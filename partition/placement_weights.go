package partition

import (
	"cmp"
	"slices"
)

// Weights and limits
//
// A node's share of the replicas is proportional to its weight, up to its limit. No node can have more than one
// replica of each partition, so that is a limit, too. What a limit cuts off goes to the other nodes, again by
// weight. This is weighted max-min fairness, also called water-filling. Example with 100 partitions of 3
// replicas:
//
//	weight    8      2     1     1     1
//	limit     -      -     -     -     20
//	share     100    90    45    45    20

// claim is a node's entitlement to replicas, or to primaries.
type claim struct {
	weight  int
	limit   int
	current int // current count; only used to decide which shares are rounded up
}

// waterLevel is the share of one unit of weight, as the fraction amount/weight.
type waterLevel struct{ amount, weight int64 }

// waterFill returns the level at which the shares add up to total. The limits must add up to total or more.
func waterFill(total int, claims []claim) waterLevel {
	level := waterLevel{amount: int64(total)}
	for _, c := range claims {
		level.weight += int64(c.weight)
	}

	byLimit := slices.SortedFunc(slices.Values(claims), func(a, b claim) int {
		return cmp.Compare(a.limit*b.weight, b.limit*a.weight)
	})
	for _, c := range byLimit {
		if level.amount*int64(c.weight) <= int64(c.limit)*level.weight {
			break
		}
		level.amount -= int64(c.limit)
		level.weight -= int64(c.weight)
	}
	return level
}

// share returns a multiple of c's share (times * share), rounded down and up. Both results are capped at c.limit.
func (l waterLevel) share(c claim, times int64) (floor, ceil int) {
	exact := times * l.amount * int64(c.weight)
	return int(min(int64(c.limit), exact/l.weight)), int(min(int64(c.limit), (exact+l.weight-1)/l.weight))
}

// apportion divides total among the claims, rounding each share down or up. Nodes that already have the rounded-up
// count are rounded up first, so that rounding causes no moves. Index 0 is unassigned, as elsewhere in the planner.
func apportion(total int, claims []claim) []int {
	level := waterFill(total, claims[1:])
	shares := make([]int, len(claims))
	var keeping, gaining []int // nodes whose share may be rounded up; those in keeping already have that count
	for n := 1; n < len(claims); n++ {
		floor, ceil := level.share(claims[n], 1)
		shares[n] = floor
		total -= floor
		switch {
		case ceil == floor:
		case claims[n].current >= ceil:
			keeping = append(keeping, n)
		default:
			gaining = append(gaining, n)
		}
	}

	for _, n := range append(keeping, gaining...)[:total] {
		shares[n]++
	}
	return shares
}

// findClaims reads the weights and limits of the nodes, and counts their current replicas.
func (p *planner) findClaims(m *Map) {
	p.claims = make([]claim, len(p.nodes))
	for _, peer := range m.Peers {
		if n := p.index[peer.ID]; n != unassigned {
			p.claims[n] = claim{weight: peer.Shares(), limit: m.LimitOf(peer)}
		}
	}

	for _, nodes := range p.target {
		for _, n := range nodes {
			p.claims[n].current++
		}
	}

	p.uneven = slices.ContainsFunc(p.claims[1:], func(c claim) bool {
		return c.weight != p.claims[1].weight || c.limit < len(m.Rows)
	})
}

// hasCapacity reports whether the nodes' limits allow all replicas.
func (p *planner) hasCapacity() bool {
	slots := 0
	for _, c := range p.claims {
		slots += c.limit
	}
	return slots >= len(p.table)*p.replicas[0]
}

// primaryShares returns the number of partitions for which each node should be the preferred primary, given the planned
// replicas. It returns nil if all nodes should have equally many.
func (p *planner) primaryShares(replicas [][]int) []int {
	if !p.uneven {
		return nil
	}

	claims := make([]claim, len(p.nodes))
	total := 0
	for n := range claims {
		claims[n].weight = p.claims[n].weight
	}

	for i, nodes := range replicas {
		total += min(1, len(nodes))
		for _, n := range nodes {
			claims[n].limit++
			if n == p.preferred[i] {
				claims[n].current++
			}
		}
	}
	return apportion(total, claims)
}

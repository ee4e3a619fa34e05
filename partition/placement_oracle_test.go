package partition_test

import (
	"slices"

	"pipelinedht/partition"
)

// This file is the oracle for placement: it finds the best placement by brute force.

// choice is one way to fill a row: its nodes, and what it costs.
type choice struct {
	nodes []int
	cost  int
}

// counts has how often each node was chosen.
type counts [8]int8

// cheapestEven makes one choice for each row, so that the counts of all nodes differ by at most one. It
// returns the lowest cost of such choices, or -1 if there are none.
func cheapestEven(nodes int, rows [][]choice) int {
	total := 0
	for _, choices := range rows {
		total += len(choices[0].nodes)
	}
	return cheapest(rows, (total+nodes-1)/nodes, func(at counts) int {
		if int(slices.Min(at[:nodes])) < total/nodes {
			return -1
		}
		return 0
	})
}

// cheapest returns the lowest cost of making one choice for each row, so that no count exceeds full. last adds a
// cost for the final counts, or returns -1 to reject them. It is dynamic programming over the rows, which keeps the
// lowest cost for each combination of counts.
func cheapest(rows [][]choice, full int, last func(counts) int) int {
	costs := map[counts]int{{}: 0}
	for _, choices := range rows {
		next := map[counts]int{}
		for at, cost := range costs {
			for _, c := range choices {
				to, fits := at, true
				for _, n := range c.nodes {
					to[n]++
					fits = fits && int(to[n]) <= full
				}
				if old, known := next[to]; fits && (!known || cost+c.cost < old) {
					next[to] = cost + c.cost
				}
			}
		}
		costs = next
	}
	best := -1
	for at, cost := range costs {
		if end := last(at); end >= 0 && (best < 0 || cost+end < best) {
			best = cost + end
		}
	}
	return best
}

// fewestMoves returns the minimum number of replicas that must move to balance the targets in before.
func fewestMoves(eligible []partition.NodeID, wanted int, before [][]partition.NodeID) int {
	return cheapestEven(len(eligible), allChoices(eligible, wanted, before))
}

// allChoices returns all ways to fill each row. The cost is the number of replicas that are not there before.
func allChoices(eligible []partition.NodeID, wanted int, before [][]partition.NodeID) [][]choice {
	var sets [][]int
	for bits := range 1 << len(eligible) {
		var set []int
		for n := range eligible {
			if bits>>n&1 == 1 {
				set = append(set, n)
			}
		}
		if len(set) == wanted {
			sets = append(sets, set)
		}
	}
	rows := make([][]choice, len(before))
	for p := range before {
		for _, set := range sets {
			c := choice{nodes: set}
			for _, n := range set {
				if !slices.Contains(before[p], eligible[n]) {
					c.cost++
				}
			}
			rows[p] = append(rows[p], c)
		}
	}
	return rows
}

// fewestHandovers returns the minimum number of needless primary changes over all balanced choices of primaries for
// targets, or -1 if no choice is balanced.
func fewestHandovers(eligible []partition.NodeID, table []partition.Row, before, targets [][]partition.NodeID) int {
	rows := make([][]choice, len(targets))
	for p, target := range targets {
		for i, id := range target {
			first := slices.Concat([]partition.NodeID{id}, target[:i], target[i+1:])
			c := choice{nodes: []int{slices.Index(eligible, id)}}
			if handover(table[p].InSync, before[p], first) {
				c.cost = 1
			}
			rows[p] = append(rows[p], c)
		}
	}
	return cheapestEven(len(eligible), rows)
}

// handovers counts the partitions whose preferred primary changes without need.
func handovers(table []partition.Row, before, targets [][]partition.NodeID) int {
	n := 0
	for p := range targets {
		if handover(table[p].InSync, before[p], targets[p]) {
			n++
		}
	}
	return n
}

// handover reports whether the preferred primary changes without need. Either the old one keeps its replica, or
// the new one is not in sync although another replica is.
func handover(inSync, before, target []partition.NodeID) bool {
	if len(before) > 0 && slices.Contains(target, before[0]) {
		return target[0] != before[0]
	}
	ready := func(id partition.NodeID) bool { return slices.Contains(inSync, id) }
	return !ready(target[0]) && slices.ContainsFunc(target, ready)
}

// movesNeeded returns a lower bound of the moves: the sum of the nodes' deficits. Very small maps can need more,
// because a node may have only one replica of a partition.
func movesNeeded(eligible []partition.NodeID, wanted int, before [][]partition.NodeID) int {
	count := map[partition.NodeID]int{}
	for _, target := range before {
		for _, id := range target {
			count[id]++
		}
	}
	floor, extra := wanted*len(before)/len(eligible), wanted*len(before)%len(eligible)
	need := 0
	for _, id := range eligible {
		if count[id] < floor {
			need += floor - count[id]
		} else if count[id] > floor {
			extra--
		}
	}
	return need + max(extra, 0)
}

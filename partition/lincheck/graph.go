package lincheck

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"
)

// dependency says why one transaction comes before another in every serial order.
type dependency uint8

const (
	writeWrite dependency = iota
	writeRead
	readWrite
	realTime
)

func (d dependency) String() string {
	return [...]string{
		writeWrite: "ww: it wrote a value that the next one replaced",
		writeRead:  "wr: it wrote a value that the next one read",
		readWrite:  "rw: it read a value that the next one replaced",
		realTime:   "real time: its response came before the next one was sent",
	}[d]
}

// maxCycleLines is how many transactions of a cycle are shown.
const maxCycleLines = 12

// graph has the dependencies between transactions. The first nodes are the transactions. The others are the moments
// at which responses arrived, chained in order, so that real time takes O(n) edges instead of O(n²).
type graph struct {
	txns []*Txn
	into [][]edge // incoming edges, by node
}

type edge struct {
	node int // the node at the other end
	kind dependency
}

// newGraph returns a graph with the real-time edges. A transaction with an unknown outcome has no outgoing real-time
// edge.
func newGraph(txns []*Txn) *graph {
	var returned []int
	for i, t := range txns {
		if t.Status == Committed {
			returned = append(returned, i)
		}
	}
	slices.SortFunc(returned, func(a, b int) int { return cmp.Compare(txns[a].Returned, txns[b].Returned) })

	g := &graph{txns: txns, into: make([][]edge, len(txns)+len(returned))}
	for n, i := range returned {
		moment := len(txns) + n
		g.add(i, moment, realTime)
		if n > 0 {
			g.add(moment-1, moment, realTime)
		}
	}

	for i, t := range txns {
		if n := sort.Search(len(returned), func(n int) bool { return txns[returned[n]].Returned >= t.Called }); n > 0 {
			g.add(len(txns)+n-1, i, realTime)
		}
	}
	return g
}

func (g *graph) add(from, to int, kind dependency) { g.into[to] = append(g.into[to], edge{from, kind}) }

// checkAcyclic returns an error that shows a cycle, if there is one.
func (g *graph) checkAcyclic() error {
	start := g.findOnCycle()
	if start < 0 {
		return nil
	}

	var lines []string
	next := g.pathsTo(start)
	for node := start; node != start || lines == nil; node = next[node].node {
		if node < len(g.txns) {
			lines = append(lines, fmt.Sprintf("%v\n%12s%v", g.txns[node], "", next[node].kind))
		}
	}
	return fmt.Errorf("a cycle: each of these %d transactions must come before the next, and the last before the first:\n%s",
		len(lines), strings.Join(lines[:min(len(lines), maxCycleLines)], "\n"))
}

// findOnCycle returns a transaction that is on a cycle, or -1. It is a depth-first search along incoming edges.
func (g *graph) findOnCycle() int {
	const unvisited, onPath, finished = 0, 1, 2
	state := make([]uint8, len(g.into))
	followed := make([]int, len(g.into))

	for root := range g.txns {
		if state[root] != unvisited {
			continue
		}
		for path := []int{root}; len(path) > 0; {
			node := path[len(path)-1]
			state[node] = onPath
			if followed[node] == len(g.into[node]) {
				state[node] = finished
				path = path[:len(path)-1]
				continue
			}

			from := g.into[node][followed[node]].node
			followed[node]++
			switch state[from] {
			case unvisited:
				path = append(path, from)
			case onPath:
				// Every cycle contains a transaction, and transactions have the lowest node numbers.
				return slices.Min(path[slices.Index(path, from):])
			}
		}
	}
	return -1
}

// pathsTo finds the shortest cycle through end. It maps each visited node to the next edge on its shortest path to end.
// The search is breadth-first, and only transaction nodes count towards the length.
func (g *graph) pathsTo(end int) map[int]edge {
	next := make(map[int]edge)
	for queue := []int{end}; len(queue) > 0; queue = queue[1:] {
		for near := []int{queue[0]}; len(near) > 0; near = near[1:] {
			for _, e := range g.into[near[0]] {
				if _, reached := next[e.node]; reached {
					continue
				}

				next[e.node] = edge{near[0], e.kind}
				switch {
				case e.node == end:
					return next
				case e.node < len(g.txns):
					queue = append(queue, e.node)
				default:
					near = append(near, e.node)
				}
			}
		}
	}
	return next
}

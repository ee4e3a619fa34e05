package legacy

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"pipelinedht/partition"
)

// Plan is release 0.1.0's version of partition.Plan. It follows the same rules, but produces different targets.
//
// A node that starts from a legacy Raft log replays its commands, and must arrive at exactly the original maps. Later
// commands depend on them, for example on the peer where a lost partition was recreated and on the ring version at that
// time. This frozen code makes the original decisions in the same order, with the same random numbers. Do not improve
// it.
func Plan(m *partition.Map) [][]partition.NodeID {
	ids := eligiblePeers(m.Peers)
	replicas := min(m.Settings.Replicas, len(ids))
	if replicas <= 0 || len(m.Rows) == 0 {
		return make([][]partition.NodeID, len(m.Rows))
	}
	b := newPlanner(m, ids, replicas)
	b.planReplicas()
	b.planPrimaries()
	return b.targets()
}

// eligiblePeers returns the peers that replicas are placed on, ascending.
func eligiblePeers(peers []partition.Peer) []partition.NodeID {
	var present, replaced []partition.NodeID
	for _, p := range peers {
		switch p.State {
		case partition.Active, partition.Down:
			present = append(present, p.ID)
		case partition.Replaced:
			replaced = append(replaced, p.ID)
		}
	}

	if present == nil {
		present = replaced
	}
	slices.Sort(present)
	return slices.Compact(present)
}

// node is the index of a NodeID among the eligible peers.
type node int

// noNode marks a hole: a place in an assignment that no node fills.
const noNode node = -1

// prng is a deterministic pseudorandom generator (splitmix64).
type prng uint64

func (rng *prng) next() uint64 {
	*rng += 0x9e3779b97f4a7c15
	z := uint64(*rng)
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

func (rng *prng) intn(n int) int { return int(rng.next() >> 32 * uint64(n) >> 32) }

// planner is the working state of Plan: the partition map with dense node indexes. A row is a partition.
type planner struct {
	table []partition.Row
	ids   []partition.NodeID // by node
	seed  prng

	replicas     *assignment // one place for each replica of a row
	primaries    *assignment // one place for each row
	oldPrimary   []node      // by row, the preferred primary of the previous target
	spare        []spot      // in-sync replicas outside the previous target
	anyOutOfSync bool        // some replica of the previous target is not in sync
}

// spot identifies one replica, by partition and node.
type spot struct {
	row  int
	node node
}

func newPlanner(m *partition.Map, ids []partition.NodeID, replicas int) *planner {
	b := &planner{table: m.Rows, ids: ids, oldPrimary: make([]node, len(m.Rows))}
	for _, id := range ids {
		b.seed = prng(b.seed.next() ^ uint64(id))
	}
	held := make([][]node, len(m.Rows))
	for p := range held {
		held[p] = b.readRow(p, replicas)
	}
	b.replicas = newAssignment(held, len(ids), b.seed)
	return b
}

// readRow returns a node for each replica of partition p, taken from its previous target and padded with noNode.
func (b *planner) readRow(p, replicas int) (row []node) {
	target, inSync := b.table[p].Target, b.table[p].InSync
	b.oldPrimary[p] = noNode
	for i, id := range target {
		n := b.find(id)
		if n == noNode || len(row) == replicas || slices.Contains(row, n) {
			continue
		}
		row = append(row, n)
		if i == 0 {
			b.oldPrimary[p] = n
		}
		b.anyOutOfSync = b.anyOutOfSync || !slices.Contains(inSync, id)
	}

	for _, id := range inSync {
		if n := b.find(id); n != noNode && !slices.Contains(target, id) {
			b.spare = append(b.spare, spot{p, n})
		}
	}

	for len(row) < replicas {
		row = append(row, noNode)
	}
	return row
}

func (b *planner) find(id partition.NodeID) node {
	if n, ok := slices.BinarySearch(b.ids, id); ok {
		return node(n)
	}
	return noNode
}

// targets returns the plan as NodeIDs. A target with the same nodes and primary keeps its order.
func (b *planner) targets() [][]partition.NodeID {
	targets := make([][]partition.NodeID, len(b.table))
	for p := range targets {
		primary := b.primaries.held[p][0]
		target := []partition.NodeID{b.ids[primary]}
		for _, n := range b.replicas.held[p] {
			if n != primary {
				target = append(target, b.ids[n])
			}
		}

		old := b.table[p].Target
		isNew := func(id partition.NodeID) bool { return !slices.Contains(old, id) }
		if len(old) == len(target) && old[0] == target[0] && !slices.ContainsFunc(target, isNew) {
			target = old
		}
		targets[p] = target
	}
	return targets
}

func (b *planner) planReplicas() {
	a := b.replicas
	all := slices.Clone(a.load.order)
	for _, row := range a.held {
		a.free = append(a.free, slices.Clone(row))
		a.allowed = append(a.allowed, all)
	}
	a.choose = func(p int) node { return a.load.lightest(a.held[p], &a.rng) }

	b.useSpare()
	a.fill()
	for b.anyOutOfSync && a.shed(b.inSync) { // a replica that does not exist yet costs nothing to move
	}
	for a.shed(func(p int, n node) bool { return b.oldPrimary[p] == n }) { // move followers before primaries
	}
	a.balance()
}

// useSpare adds in-sync replicas from outside the previous target to the plan. They fill unassigned places, or replace
// overloaded nodes, preferably nodes whose own replica is not in sync.
func (b *planner) useSpare() {
	if len(b.spare) == 0 {
		return
	}

	a := b.replicas
	order := newPermutation(len(b.spare), &a.rng)
	for i, more := order.start, true; more; i, more = order.next(i) {
		p, to := b.spare[i].row, b.spare[i].node
		row := a.held[p]
		if slices.Contains(row, to) || !a.load.hasCapacity(to) {
			continue
		}
		if slices.Contains(row, noNode) {
			a.replace(p, noNode, to)
			continue
		}

		from := noNode
		for _, n := range row {
			if a.load.overloaded(n) && (from == noNode || !b.inSync(p, n)) {
				from = n
			}
		}
		if from != noNode {
			a.replace(p, from, to)
		}
	}
}

func (b *planner) inSync(p int, n node) bool { return slices.Contains(b.table[p].InSync, b.ids[n]) }

// planPrimaries chooses each partition's preferred primary among its replicas. If the previous preferred primary is
// gone, the role costs nothing on an in-sync replica, or on any replica if none is in sync.
func (b *planner) planPrimaries() {
	held := make([][]node, len(b.table))
	free := make([][]node, len(b.table))
	for p, row := range b.replicas.held {
		if slices.Contains(row, b.oldPrimary[p]) {
			free[p] = b.oldPrimary[p : p+1]
		} else {
			b.oldPrimary[p] = noNode
			free[p] = slices.DeleteFunc(slices.Clone(row), func(n node) bool { return !b.inSync(p, n) })
		}
		if len(free[p]) == 0 {
			free[p] = row
		}
		held[p] = []node{b.oldPrimary[p]}
	}

	a := newAssignment(held, len(b.ids), b.seed)
	b.primaries = a
	a.free = free
	a.allowed = b.replicas.held
	a.choose = func(p int) node { return b.candidate(p, free[p]) }
	a.fill()
	for a.holes > 0 && a.augment(0) {
	}

	a.minPrice = 1
	a.choose = func(p int) node { return b.candidate(p, a.allowed[p]) }
	a.fill()
	a.balance()
}

// candidate returns which of the given replicas should become the partition's preferred primary.
func (b *planner) candidate(p int, replicas []node) node {
	l := b.primaries.load
	best := noNode
	for _, n := range replicas {
		switch {
		case n == b.primaries.held[p][0] || !l.hasCapacity(n):
		case b.ids[n] == b.table[p].Primary:
			return n
		case best == noNode || l.count[n] < l.count[best]:
			best = n
		}
	}
	return best
}

// load counts the places (replicas or primary roles) that each node holds. When balanced, each node holds floor or
// floor+1 places, and extra is the number of nodes with floor+1.
type load struct {
	floor, extra int
	count        []int  // by node
	order        []node // the nodes by ascending count
}

func newLoad(held [][]node, nodes int) *load {
	places := len(held) * len(held[0])
	l := &load{floor: places / nodes, extra: places % nodes, count: make([]int, nodes)}
	for _, n := range slices.Concat(held...) {
		if n != noNode {
			l.count[n]++
		}
	}

	for n := range l.count {
		l.order = append(l.order, node(n))
	}
	slices.SortStableFunc(l.order, func(a, b node) int { return cmp.Compare(l.count[a], l.count[b]) })
	return l
}

// less returns how many nodes hold fewer than c places.
func (l *load) less(c int) int {
	return sort.Search(len(l.order), func(i int) bool { return l.count[l.order[i]] >= c })
}

// above returns how many nodes hold more than floor.
func (l *load) above() int { return len(l.count) - l.less(l.floor+1) }

// overloaded reports whether the node holds more than its share.
func (l *load) overloaded(n node) bool {
	c := l.count[n]
	return c > l.floor+1 || (c == l.floor+1 && l.above() > l.extra)
}

// hasCapacity reports whether the node may take one more place.
func (l *load) hasCapacity(n node) bool {
	c := l.count[n]
	return c < l.floor || (c == l.floor && l.above() < l.extra)
}

// lightest returns a least loaded node outside row that has capacity, with ties broken at random. It returns noNode if
// there is none.
func (l *load) lightest(row []node, rng *prng) node {
	equal := l.less(l.count[l.order[0]] + 1)
	first := rng.intn(equal)
	for i := range l.order {
		if i < equal {
			i = (first + i) % equal
		}
		switch n := l.order[i]; {
		case !l.hasCapacity(n):
			return noNode
		case !slices.Contains(row, n):
			return n
		}
	}
	return noNode
}

func (l *load) add(n node) {
	l.swap(n, l.less(l.count[n]+1)-1)
	l.count[n]++
}

func (l *load) remove(n node) {
	l.swap(n, l.less(l.count[n]))
	l.count[n]--
}

// swap exchanges node n with l.order[to].
func (l *load) swap(n node, to int) {
	l.order[slices.Index(l.order, n)], l.order[to] = l.order[to], n
}

// assignment assigns the places in each row (a partition's replicas, or its primary role) to nodes. No node gets two
// places in one row, and the nodes' totals differ by at most one. A place costs 0 on the nodes in free, and otherwise
// 1.
type assignment struct {
	held     [][]node // by row
	free     [][]node // by row, the nodes that cost nothing there
	allowed  [][]node // by row, the nodes that are allowed there
	holes    int
	load     *load
	rng      prng
	rowOrder permutation

	choose   func(p int) node // picks the node for a place in the row, or noNode
	minPrice int              // lower bound for the cost of the next augmenting path
}

func newAssignment(held [][]node, nodes int, rng prng) *assignment {
	a := &assignment{held: held, load: newLoad(held, nodes), rng: rng}
	for _, n := range slices.Concat(held...) {
		if n == noNode {
			a.holes++
		}
	}
	a.rowOrder = newPermutation(len(held), &a.rng)
	return a
}

// replace moves a place in row p from one node to another. If from is noNode, it fills an unassigned place.
func (a *assignment) replace(p int, from, to node) {
	if from == noNode {
		a.holes--
	} else {
		a.load.remove(from)
	}
	a.held[p][slices.Index(a.held[p], from)] = to
	a.load.add(to)
}

// fill assigns holes to nodes that have capacity. It fills the first place of every row, then the second, and so on.
func (a *assignment) fill() {
	for i := range a.held[0] {
		for p, more := a.rowOrder.start, true; more && a.holes > 0; p, more = a.rowOrder.next(p) {
			if a.held[p][i] != noNode {
				continue
			}
			if n := a.choose(p); n != noNode {
				a.replace(p, noNode, n)
			}
		}
	}
}

// balance moves places until each node has its share.
func (a *assignment) balance() {
	for a.shed(func(int, node) bool { return false }) {
	}
	a.minPrice = 1
	for a.augment(math.MaxInt) {
	}
}

// anyOverloaded reports whether any node is overloaded, by checking the most loaded node.
func (a *assignment) anyOverloaded() bool {
	return a.load.overloaded(a.load.order[len(a.load.order)-1])
}

// shed moves places from overloaded nodes to nodes with capacity, at most one for each row, and reports whether it moved
// any. It skips the places for which keeps is true.
func (a *assignment) shed(keeps func(p int, n node) bool) bool {
	moved := false
	for p, more := a.rowOrder.start, true; more && a.anyOverloaded(); p, more = a.rowOrder.next(p) {
		from := noNode
		for _, n := range a.held[p] {
			if n != noNode && a.load.overloaded(n) && !keeps(p, n) && (from == noNode || a.load.count[n] > a.load.count[from]) {
				from = n
			}
		}
		if from == noNode {
			continue
		}

		if to := a.choose(p); to != noNode {
			a.replace(p, from, to)
			moved = true
		}
	}
	return moved
}

// permutation is a pseudorandom order of the rows.
type permutation struct{ rows, start, stride int }

func newPermutation(rows int, rng *prng) permutation {
	s := permutation{rows: rows, start: rng.intn(rows), stride: 1 + rng.intn(rows)}
	for gcd(s.stride, rows) != 1 {
		s.stride++
	}
	return s
}

// next returns the row after p; more is false once all were seen.
func (s permutation) next(p int) (_ int, more bool) {
	p = (p + s.stride) % s.rows
	return p, p != s.start
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// search finds the cheapest augmenting path, a chain of moves, by Bellman-Ford. A node enters a row that has a hole or
// an overloaded node. In exchange it leaves another row, which a second node enters, and so on up to a node that has
// capacity.
type search struct {
	*assignment
	price []int // by node, the price of the cheapest path found to it
	via   []hop // by node, the last move of that path
	best  int   // price of the cheapest path to a node with capacity
	again bool  // a price fell in this round
	tries int   // how many more rows may be examined to reuse a path
}

// hop is the last move on the path to a node n:
//
//	row    from     meaning
//	set    set      n replaces from in row
//	set    noNode   the path starts here: n fills a hole in row
//	noRow  noNode   the path starts here: n is overloaded
//	noRow  set      from may hold floor+1 places instead of n
type hop struct {
	row  int
	from node
}

const (
	noRow     = -1
	unreached = math.MaxInt // price of a node that no path leads to
)

// augment fills holes, or relieves overloaded nodes, along the cheapest paths if they cost at most maxPrice. It reports
// whether it did.
func (a *assignment) augment(maxPrice int) bool {
	if a.holes == 0 && !a.anyOverloaded() {
		return false
	}

	s := &search{assignment: a, best: unreached, again: true, tries: len(a.held)}
	for n := range a.load.count { // paths start at overloaded nodes and at holes
		s.price = append(s.price, unreached)
		s.via = append(s.via, hop{noRow, noNode})
		if a.load.overloaded(node(n)) {
			s.price[n] = 0
		}
	}

	for s.again && s.best > a.minPrice {
		s.again = false
		for p := range a.held {
			s.relaxRow(p)
		}
		s.relaxExtra()
	}

	a.minPrice = max(a.minPrice, s.best)
	if s.best > maxPrice || s.best == unreached {
		return false
	}

	done := false
	for n := range s.price {
		if s.price[n] == s.best && s.follow(node(n)) {
			done = true
		}
	}
	return done
}

// follow applies the augmenting path that ends at the given node as often as possible, and reports whether it did so at
// all.
func (s *search) follow(end node) (done bool) {
	for s.load.hasCapacity(end) && s.prepare(end) {
		for n := end; n != noNode; n = s.via[n].from {
			if h := s.via[n]; h.row != noRow {
				s.replace(h.row, h.from, n)
			}
		}
		done = true
	}
	return done
}

// prepare finds a row for each move of the path to n, and reports whether the path is still possible.
func (s *search) prepare(n node) bool {
	for {
		h := &s.via[n]
		switch {
		case h.row == noRow && h.from == noNode:
			return s.load.overloaded(n)
		case h.row == noRow:
			if s.load.count[n] != s.load.floor+1 || s.load.count[h.from] != s.load.floor {
				return false
			}
		default:
			price := s.price[n]
			if h.from != noNode {
				price -= s.price[h.from]
			}
			for !s.movable(h.row, h.from, n, price) {
				if s.tries == 0 || h.row+1 == len(s.held) {
					return false
				}
				h.row++
				s.tries--
			}
			if h.from == noNode {
				return true
			}
		}
		n = h.from
	}
}

// movable reports whether a place in row p can move between the two nodes for at most the given price.
func (s *search) movable(p int, from, to node, price int) bool {
	row := s.held[p]
	return slices.Contains(row, from) && !slices.Contains(row, to) && slices.Contains(s.allowed[p], to) &&
		s.cost(p, to)-s.cost(p, from) <= price
}

// cost returns the price of the node in row p; a hole costs nothing.
func (s *search) cost(p int, n node) int {
	if n == noNode || slices.Contains(s.free[p], n) {
		return 0
	}
	return 1
}

// relaxRow finds the cheapest path that vacates a place in row p, and extends it to all nodes that may take that place.
func (s *search) relaxRow(p int) {
	price := unreached
	h := hop{p, noNode}
	for _, n := range s.held[p] {
		c := 0
		if n != noNode {
			c = s.price[n]
			if c == unreached {
				continue
			}
			c -= s.cost(p, n)
		}
		if c < price {
			price, h.from = c, n
		}
	}
	if price == unreached {
		return
	}

	for _, n := range s.free[p] {
		if n != noNode {
			s.reach(n, price, h)
		}
	}
	for _, n := range s.allowed[p] {
		s.reach(n, price+1, h)
	}
}

// relaxExtra extends the search by changing which node's share is rounded up. A node with floor places may take one
// more, if a node with floor+1 places gives one up.
func (s *search) relaxExtra() {
	cheapest := noNode
	for n, price := range s.price {
		if s.load.count[n] == s.load.floor && price != unreached && (cheapest == noNode || price < s.price[cheapest]) {
			cheapest = node(n)
		}
	}
	if cheapest == noNode {
		return
	}

	for n := range s.price {
		if s.load.count[n] == s.load.floor+1 {
			s.reach(node(n), s.price[cheapest], hop{noRow, cheapest})
		}
	}
}

// reach records a path to a node that is not in the row yet, if it is the cheapest so far.
func (s *search) reach(n node, price int, h hop) {
	if price >= s.price[n] || (h.row != noRow && slices.Contains(s.held[h.row], n)) {
		return
	}
	s.price[n] = price
	s.via[n] = h
	s.again = true
	if price < s.best && s.load.hasCapacity(n) {
		s.best = price
	}
}

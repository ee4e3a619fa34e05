package legacy

import (
	"cmp"
	"math"
	"slices"
	"sort"

	"pipelinedht/partition"
)

// Plan is the first release's version of partition.Plan. It follows the same rules, but finds other targets.
//
// A node that goes on from a log of the first release carries its commands out again. The map must come out
// as it was, because later commands rely on it. Examples are the peer on which a given-up partition began
// again, and the version of the map at that moment. So for these commands this code plans the copies. It
// decides as that release did, in the same order, with the same random numbers. Do not improve it.
func Plan(m *partition.Map) [][]partition.NodeID {
	ids := planned(m.Peers)
	copies := min(m.Settings.Replicas, len(ids))
	if copies <= 0 || len(m.Table) == 0 {
		return make([][]partition.NodeID, len(m.Table))
	}
	b := newBoard(m, ids, copies)
	b.planCopies()
	b.planPrimaries()
	return b.targets()
}

// planned returns the peers that copies are planned for, ascending.
func planned(peers []partition.Peer) []partition.NodeID {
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

// node is the place of a NodeID in the ascending order of those that copies are planned for.
type node int

// nobody stands for no node. In an assignment it marks a hole.
const nobody node = -1

// dice is a source of numbers that look random (splitmix64).
type dice uint64

func (d *dice) roll() uint64 {
	*d += 0x9e3779b97f4a7c15
	z := uint64(*d)
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// below returns a number from 0 to n-1.
func (d *dice) below(n int) int { return int(d.roll() >> 32 * uint64(n) >> 32) }

// board is a map in dense numbers, while targets are planned on it.
type board struct {
	table []partition.Row
	ids   []partition.NodeID // by node
	seed  dice

	copies    *assignment // as many places a row as copies are wanted
	primaries *assignment // one place a row
	led       []node      // by row, the preferred primary that the previous target had
	spare     []spot      // copies in sync outside the previous target
	unready   bool        // some copy of the previous target is not in sync
}

// spot is a node in a row.
type spot struct {
	row  int
	node node
}

func newBoard(m *partition.Map, ids []partition.NodeID, copies int) *board {
	b := &board{table: m.Table, ids: ids, led: make([]node, len(m.Table))}
	for _, id := range ids {
		b.seed = dice(b.seed.roll() ^ uint64(id))
	}
	held := make([][]node, len(m.Table))
	for p := range held {
		held[p] = b.readRow(p, copies)
	}
	b.copies = newAssignment(held, len(ids), b.seed)
	return b
}

// readRow returns the places of a row, with its previous target in them.
func (b *board) readRow(p, copies int) (row []node) {
	target, inSync := b.table[p].Target, b.table[p].InSync
	b.led[p] = nobody
	for i, id := range target {
		n := b.find(id)
		if n == nobody || len(row) == copies || slices.Contains(row, n) {
			continue
		}
		row = append(row, n)
		if i == 0 {
			b.led[p] = n
		}
		b.unready = b.unready || !slices.Contains(inSync, id)
	}
	for _, id := range inSync {
		if n := b.find(id); n != nobody && !slices.Contains(target, id) {
			b.spare = append(b.spare, spot{p, n})
		}
	}
	for len(row) < copies {
		row = append(row, nobody)
	}
	return row
}

func (b *board) find(id partition.NodeID) node {
	if n, ok := slices.BinarySearch(b.ids, id); ok {
		return node(n)
	}
	return nobody
}

// targets returns the plan in NodeIDs. A target with the same nodes and primary stays as it was.
func (b *board) targets() [][]partition.NodeID {
	targets := make([][]partition.NodeID, len(b.table))
	for p := range targets {
		primary := b.primaries.held[p][0]
		target := []partition.NodeID{b.ids[primary]}
		for _, n := range b.copies.held[p] {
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

// planCopies gives every partition its copies.
func (b *board) planCopies() {
	a := b.copies
	all := slices.Clone(a.load.order)
	for _, row := range a.held {
		a.free, a.open = append(a.free, slices.Clone(row)), append(a.open, all)
	}
	a.choose = func(p int) node { return a.load.lightest(a.held[p], &a.dice) }

	b.useSpare()
	a.fill()
	for b.unready && a.shed(b.ready) { // what does not exist yet costs nothing to move
	}
	for a.shed(func(p int, n node) bool { return b.led[p] == n }) { // backups first
	}
	a.balance()
}

// useSpare gives places to copies that exist. It takes holes, or places of nodes that give, first the places
// of nodes whose own copy does not exist.
func (b *board) useSpare() {
	if len(b.spare) == 0 {
		return
	}
	a := b.copies
	order := newScan(len(b.spare), &a.dice)
	for i, more := order.start, true; more; i, more = order.next(i) {
		p, to := b.spare[i].row, b.spare[i].node
		row := a.held[p]
		if slices.Contains(row, to) || !a.load.takes(to) {
			continue
		}
		if slices.Contains(row, nobody) {
			a.replace(p, nobody, to)
			continue
		}
		from := nobody
		for _, n := range row {
			if a.load.gives(n) && (from == nobody || !b.ready(p, n)) {
				from = n
			}
		}
		if from != nobody {
			a.replace(p, from, to)
		}
	}
}

// ready reports whether the node's copy of the partition is in sync.
func (b *board) ready(p int, n node) bool { return slices.Contains(b.table[p].InSync, b.ids[n]) }

// planPrimaries gives every partition its preferred primary, one of its copies. Where the former one is gone,
// the role costs nothing on a copy in sync, or on any copy if none is.
func (b *board) planPrimaries() {
	held, free := make([][]node, len(b.table)), make([][]node, len(b.table))
	for p, row := range b.copies.held {
		if slices.Contains(row, b.led[p]) {
			free[p] = b.led[p : p+1]
		} else {
			b.led[p] = nobody
			free[p] = slices.DeleteFunc(slices.Clone(row), func(n node) bool { return !b.ready(p, n) })
		}
		if len(free[p]) == 0 {
			free[p] = row
		}
		held[p] = []node{b.led[p]}
	}
	a := newAssignment(held, len(b.ids), b.seed)
	b.primaries, a.free, a.open = a, free, b.copies.held
	a.choose = func(p int) node { return b.candidate(p, free[p]) }
	a.fill()
	for a.holes > 0 && a.augment(0) {
	}
	a.least = 1
	a.choose = func(p int) node { return b.candidate(p, a.open[p]) }
	a.fill()
	a.balance()
}

// candidate returns which of some copies of a partition should become its preferred primary.
func (b *board) candidate(p int, copies []node) node {
	l, best := b.primaries.load, nobody
	for _, n := range copies {
		switch {
		case n == b.primaries.held[p][0] || !l.takes(n):
		case b.ids[n] == b.table[p].Primary:
			return n
		case best == nobody || l.count[n] < l.count[best]:
			best = n
		}
	}
	return best
}

// load counts the places that each node holds. In the end extra nodes hold floor+1, and the others floor.
type load struct {
	floor, extra int
	count        []int  // by node
	order        []node // the nodes by rising count
}

func newLoad(held [][]node, nodes int) *load {
	places := len(held) * len(held[0])
	l := &load{floor: places / nodes, extra: places % nodes, count: make([]int, nodes)}
	for _, n := range slices.Concat(held...) {
		if n != nobody {
			l.count[n]++
		}
	}
	for n := range l.count {
		l.order = append(l.order, node(n))
	}
	slices.SortStableFunc(l.order, func(a, b node) int { return cmp.Compare(l.count[a], l.count[b]) })
	return l
}

// less returns how many nodes hold less than c.
func (l *load) less(c int) int {
	return sort.Search(len(l.order), func(i int) bool { return l.count[l.order[i]] >= c })
}

// above returns how many nodes hold more than floor.
func (l *load) above() int { return len(l.count) - l.less(l.floor+1) }

// gives reports whether the node holds more than it may keep.
func (l *load) gives(n node) bool {
	c := l.count[n]
	return c > l.floor+1 || c == l.floor+1 && l.above() > l.extra
}

// takes reports whether the node may have one more.
func (l *load) takes(n node) bool {
	c := l.count[n]
	return c < l.floor || c == l.floor && l.above() < l.extra
}

// lightest returns a node outside row that takes. Of these it chooses one that holds least, by the dice. It
// returns nobody if no node takes.
func (l *load) lightest(row []node, d *dice) node {
	equal := l.less(l.count[l.order[0]] + 1)
	first := d.below(equal)
	for i := range l.order {
		if i < equal {
			i = (first + i) % equal
		}
		switch n := l.order[i]; {
		case !l.takes(n):
			return nobody
		case !slices.Contains(row, n):
			return n
		}
	}
	return nobody
}

func (l *load) add(n node) {
	l.swap(n, l.less(l.count[n]+1)-1)
	l.count[n]++
}

func (l *load) remove(n node) {
	l.swap(n, l.less(l.count[n]))
	l.count[n]--
}

// swap puts the node at index to of order, and the one there in its place.
func (l *load) swap(n node, to int) {
	l.order[slices.Index(l.order, n)], l.order[to] = l.order[to], n
}

// assignment gives the places of rows to nodes. No node gets two places of one row, and all nodes get equally
// many, to within one. What a row holds at first costs nothing. A new node costs 1, unless free has it.
type assignment struct {
	held  [][]node // by row
	free  [][]node // by row, the nodes that cost nothing there
	open  [][]node // by row, the nodes that may be there
	holes int
	load  *load
	dice  dice
	scan  scan

	choose func(p int) node // the node to take a place in the row; nobody if there is none
	least  int              // no chain of moves that frees what is stuck costs less than this
}

func newAssignment(held [][]node, nodes int, d dice) *assignment {
	a := &assignment{held: held, load: newLoad(held, nodes), dice: d}
	for _, n := range slices.Concat(held...) {
		if n == nobody {
			a.holes++
		}
	}
	a.scan = newScan(len(held), &a.dice)
	return a
}

// replace gives the place of from in row p to a node. If from is nobody, it fills a hole.
func (a *assignment) replace(p int, from, to node) {
	if from == nobody {
		a.holes--
	} else {
		a.load.remove(from)
	}
	a.held[p][slices.Index(a.held[p], from)] = to
	a.load.add(to)
}

// fill fills holes with nodes that take, first places first.
func (a *assignment) fill() {
	for i := range a.held[0] {
		for p, more := a.scan.start, true; more && a.holes > 0; p, more = a.scan.next(p) {
			if a.held[p][i] != nobody {
				continue
			}
			if n := a.choose(p); n != nobody {
				a.replace(p, nobody, n)
			}
		}
	}
}

// balance moves places until each node has its share.
func (a *assignment) balance() {
	for a.shed(func(int, node) bool { return false }) {
	}
	a.least = 1
	for a.augment(math.MaxInt) {
	}
}

// anyGives reports whether there is a node that gives. The one that holds most does, if any.
func (a *assignment) anyGives() bool { return a.load.gives(a.load.order[len(a.load.order)-1]) }

// shed moves places from nodes that give to nodes that take, one a row, and reports whether it moved any. A
// node that keeps a row gives no place there.
func (a *assignment) shed(keeps func(p int, n node) bool) bool {
	moved := false
	for p, more := a.scan.start, true; more && a.anyGives(); p, more = a.scan.next(p) {
		from := nobody
		for _, n := range a.held[p] {
			if n != nobody && a.load.gives(n) && !keeps(p, n) && (from == nobody || a.load.count[n] > a.load.count[from]) {
				from = n
			}
		}
		if from == nobody {
			continue
		}
		if to := a.choose(p); to != nobody {
			a.replace(p, from, to)
			moved = true
		}
	}
	return moved
}

// scan is an order of the rows that looks random.
type scan struct{ rows, start, stride int }

func newScan(rows int, d *dice) scan {
	s := scan{rows: rows, start: d.below(rows), stride: 1 + d.below(rows)}
	for gcd(s.stride, rows) != 1 {
		s.stride++
	}
	return s
}

// next returns the row after p; more is false once all were seen.
func (s scan) next(p int) (_ int, more bool) {
	p = (p + s.stride) % s.rows
	return p, p != s.start
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}

// search looks for the cheapest chain of moves (Bellman and Ford). A node enters a row where a place is free
// or a node gives one up. Another node leaves a row that this node is in, and a third one enters that row,
// and so on to a node that takes.
type search struct {
	*assignment
	price []int // by node, the price of the cheapest chain found to it
	via   []hop // by node, the last move of that chain
	best  int   // price of the cheapest chain to a node that takes
	again bool  // a price fell in this round
	tries int   // how many more rows may be looked at to follow chains again
}

// hop is a move. The node that it belongs to comes into row in the place of from. If from is nobody, it fills
// a hole, where the chain starts. With noRow either the chain starts here and from is nobody, or the node
// loses to from the right to one more than floor.
type hop struct {
	row  int
	from node
}

const (
	noRow     = -1
	unreached = math.MaxInt // price of a node that no chain leads to
)

// augment fills holes, or relieves nodes that give, by the cheapest chains of moves if they cost at most
// most, and reports whether it did.
func (a *assignment) augment(most int) bool {
	if a.holes == 0 && !a.anyGives() {
		return false
	}
	s := &search{assignment: a, best: unreached, again: true, tries: len(a.held)}
	for n := range a.load.count { // chains start at nodes that give, and at the holes
		s.price, s.via = append(s.price, unreached), append(s.via, hop{noRow, nobody})
		if a.load.gives(node(n)) {
			s.price[n] = 0
		}
	}
	for s.again && s.best > a.least {
		s.again = false
		for p := range a.held {
			s.pass(p)
		}
		s.passExtra()
	}
	a.least = max(a.least, s.best)
	if s.best > most || s.best == unreached {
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

// follow makes the moves of the chain to end, as often as they can be made, and reports whether it made them.
func (s *search) follow(end node) (done bool) {
	for s.load.takes(end) && s.prepare(end) {
		for n := end; n != nobody; n = s.via[n].from {
			if h := s.via[n]; h.row != noRow {
				s.replace(h.row, h.from, n)
			}
		}
		done = true
	}
	return done
}

// prepare finds a row for each move of the chain to n, and reports whether the chain is still possible.
func (s *search) prepare(n node) bool {
	for {
		h := &s.via[n]
		switch {
		case h.row == noRow && h.from == nobody:
			return s.load.gives(n)
		case h.row == noRow:
			if s.load.count[n] != s.load.floor+1 || s.load.count[h.from] != s.load.floor {
				return false
			}
		default:
			price := s.price[n]
			if h.from != nobody {
				price -= s.price[h.from]
			}
			for !s.movable(h.row, h.from, n, price) {
				if s.tries == 0 || h.row+1 == len(s.held) {
					return false
				}
				h.row++
				s.tries--
			}
			if h.from == nobody {
				return true
			}
		}
		n = h.from
	}
}

// movable reports whether from can make room in row p for to, at that price.
func (s *search) movable(p int, from, to node, price int) bool {
	row := s.held[p]
	return slices.Contains(row, from) && !slices.Contains(row, to) && slices.Contains(s.open[p], to) &&
		s.cost(p, to)-s.cost(p, from) <= price
}

// cost returns the price of the node in row p; a hole costs nothing.
func (s *search) cost(p int, n node) int {
	if n == nobody || slices.Contains(s.free[p], n) {
		return 0
	}
	return 1
}

// pass finds the cheapest chain that makes room in row p, and prolongs it to all nodes that may come into the
// row instead of the one that leaves.
func (s *search) pass(p int) {
	price, h := unreached, hop{p, nobody}
	for _, n := range s.held[p] {
		c := 0
		if n != nobody {
			if c = s.price[n]; c == unreached {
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
		if n != nobody {
			s.reach(n, price, h)
		}
	}
	for _, n := range s.open[p] {
		s.reach(n, price+1, h)
	}
}

// passExtra handles a node that would come to hold more than floor although enough nodes already do. It
// prolongs chains from this node to those nodes, because one of them must then give.
func (s *search) passExtra() {
	cheapest := nobody
	for n, price := range s.price {
		if s.load.count[n] == s.load.floor && price != unreached && (cheapest == nobody || price < s.price[cheapest]) {
			cheapest = node(n)
		}
	}
	if cheapest == nobody {
		return
	}
	for n := range s.price {
		if s.load.count[n] == s.load.floor+1 {
			s.reach(node(n), s.price[cheapest], hop{noRow, cheapest})
		}
	}
}

// reach notes a chain to a node that is not in the row yet, if it is the cheapest so far.
func (s *search) reach(n node, price int, h hop) {
	if price >= s.price[n] || h.row != noRow && slices.Contains(s.held[h.row], n) {
		return
	}
	s.price[n], s.via[n], s.again = price, h, true
	if price < s.best && s.load.takes(n) {
		s.best = price
	}
}

package memory

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sort"
)

const (
	// maxFanout is the maximum number of records in a leaf, and of children in an inner node.
	maxFanout = 64
	// A node with fewer than minFanout entries is merged with a sibling, if the merged node would have space for
	// minFanout more.
	minFanout = maxFanout / 4
)

// tree is a copy-on-write B+tree of records, ordered by key. To take a snapshot, copy the struct and increment the
// version of the original.
type tree struct {
	arena   *Arena
	root    *node  // nil if the tree is empty
	version uint64 // nodes with this version may be changed in place
	// The number of records, and the bytes of their keys and values.
	records, bytes int64
}

// account adds a record to the tree's totals or, with sign -1, subtracts it. It ignores the zero ref.
func (t *tree) account(r ref, sign int64) {
	if r != 0 {
		key, val := t.arena.record(r)
		t.records += sign
		t.bytes += sign * int64(len(key)+len(val))
	}
}

// node is a leaf or an inner node.
//
// A search must touch as few records as possible. In a large map they are hardly ever in the CPU's caches, and one
// cache miss costs more than the search within all nodes. So a node stores an abbreviated key for each record, its
// head: the four bytes after the prefix that all keys of the node share. Records are compared only if their heads are
// equal. Example:
//
//	prefix "user/"   heads "0012" "0013" "7"   refs of user/00121, user/00135, user/7
//
// Invariant: refs ascend by key. In a leaf they are its records, in an inner node the first record below each child.
// Only a new root may be empty.
type node struct {
	version  uint64
	prefix   []byte // common to all keys; never modified in place
	heads    []uint32
	refs     []ref
	children []*node // nil for a leaf
}

// headOf returns the first four bytes of rest as a number, padded with zeros.
func headOf(rest []byte) uint32 {
	if len(rest) >= 4 {
		return binary.BigEndian.Uint32(rest)
	}
	var b [4]byte
	copy(b[:], rest)
	return binary.BigEndian.Uint32(b[:])
}

// search returns the index of key in n.refs, or else the index of the first key above it.
func (n *node) search(a *Arena, key []byte) (i int, found bool) {
	if !bytes.HasPrefix(key, n.prefix) {
		if bytes.Compare(key, n.prefix) < 0 {
			return 0, false
		}
		return len(n.refs), false
	}

	head := headOf(key[len(n.prefix):])
	i, found = slices.BinarySearch(n.heads, head)
	if !found {
		return i, false
	}

	same := 1
	for i+same < len(n.heads) && n.heads[i+same] == head {
		same++
	}
	off, found := sort.Find(same, func(k int) int { return bytes.Compare(key, a.key(n.refs[i+k])) })
	return i + off, found
}

// searchChild returns the index of the child that key belongs in.
func (n *node) searchChild(a *Arena, key []byte) int {
	i, found := n.search(a, key)
	if !found && i > 0 {
		return i - 1
	}
	return i
}

// find returns the record of key, or 0 if there is none.
func (t *tree) find(key []byte) ref {
	n := t.root
	for n != nil && n.children != nil {
		n = n.children[n.searchChild(t.arena, key)]
	}
	if n != nil {
		if i, found := n.search(t.arena, key); found {
			return n.refs[i]
		}
	}
	return 0
}

// ascend calls f with the records below n whose keys are in [lower, upper). It stops and returns false if f does. A nil
// bound means no bound.
func (t *tree) ascend(n *node, lower, upper []byte, f func(ref) bool) bool {
	if n == nil {
		return true
	}
	end := len(n.refs)
	if upper != nil {
		end, _ = n.search(t.arena, upper)
	}

	if n.children == nil {
		first, _ := n.search(t.arena, lower)
		for i := first; i < end; i++ {
			if !f(n.refs[i]) {
				return false
			}
		}
		return true
	}

	for i := n.searchChild(t.arena, lower); i < end; i++ {
		if !t.ascend(n.children[i], lower, upper, f) {
			return false
		}
	}
	return true
}

// descend calls f with the records below n whose keys are in [lower, upper), highest key first. It stops and returns
// false if f does. A nil bound means no bound.
func (t *tree) descend(n *node, lower, upper []byte, f func(ref) bool) bool {
	if n == nil {
		return true
	}
	end := len(n.refs)
	if upper != nil {
		end, _ = n.search(t.arena, upper)
	}

	if n.children == nil {
		first, _ := n.search(t.arena, lower)
		for i := end - 1; i >= first; i-- {
			if !f(n.refs[i]) {
				return false
			}
		}
		return true
	}

	first := n.searchChild(t.arena, lower)
	for i := end - 1; i >= first; i-- {
		if !t.descend(n.children[i], lower, upper, f) {
			return false
		}
	}
	return true
}

// mutable returns n if no snapshot shares it, else a copy.
func (t *tree) mutable(n *node) *node {
	if n.version == t.version {
		return n
	}
	return &node{t.version, n.prefix, slices.Clone(n.heads), slices.Clone(n.refs), slices.Clone(n.children)}
}

// put inserts r under its key, and returns the record that it replaces, or 0.
func (t *tree) put(key []byte, r ref) (old ref) {
	if t.root == nil {
		t.root = &node{version: t.version}
	}

	left := t.mutable(t.root)
	t.root = left
	old, right := t.putBelow(left, key, r)
	t.account(r, 1)
	t.account(old, -1)

	if right != nil {
		t.root = &node{version: t.version}
		t.root.insert(t.arena, 0, left.refs[0], left)
		t.root.insert(t.arena, 1, right.refs[0], right)
	}
	return old
}

// putBelow inserts r into the subtree n, and returns the record that it replaces, or 0. If n had to be split, right is
// its new sibling.
func (t *tree) putBelow(n *node, key []byte, r ref) (old ref, right *node) {
	if n.children == nil {
		i, found := n.search(t.arena, key)
		if found {
			old, n.refs[i] = n.refs[i], r
			return old, nil
		}
		return 0, t.insert(n, i, r, nil)
	}

	i := n.searchChild(t.arena, key)
	child := t.mutable(n.children[i])
	n.children[i] = child
	old, split := t.putBelow(child, key, r)
	n.replace(t.arena, i, child.refs[0])
	if split != nil {
		right = t.insert(n, i+1, split.refs[0], split)
	}
	return old, right
}

// insert inserts a record, or a child with its first record, at index i of n. It splits n if that is full.
func (t *tree) insert(n *node, i int, r ref, child *node) (right *node) {
	if len(n.refs) < maxFanout {
		n.insert(t.arena, i, r, child)
		return nil
	}

	at := maxFanout / 2
	if i == maxFanout {
		at = maxFanout // ascending inserts then leave full nodes behind
	}
	right = n.split(t.arena, at)
	if i > at || at == maxFanout {
		right.insert(t.arena, i-at, r, child)
	} else {
		n.insert(t.arena, i, r, child)
	}
	return right
}

// remove removes and returns the record of key, which must exist.
func (t *tree) remove(key []byte) (old ref) {
	t.root = t.mutable(t.root)
	old = t.removeBelow(t.root, key)
	t.account(old, -1)
	for len(t.root.children) == 1 {
		t.root = t.root.children[0]
	}
	if len(t.root.refs) == 0 {
		t.root = nil
	}
	return old
}

// removeBelow removes and returns the record of key from the subtree n, which may become empty.
func (t *tree) removeBelow(n *node, key []byte) (old ref) {
	if n.children == nil {
		i, _ := n.search(t.arena, key)
		old = n.refs[i]
		n.delete(i)
		return old
	}

	i := n.searchChild(t.arena, key)
	child := t.mutable(n.children[i])
	n.children[i] = child
	old = t.removeBelow(child, key)
	if len(child.refs) == 0 {
		n.delete(i)
		return old
	}

	n.replace(t.arena, i, child.refs[0])
	t.merge(n, i)
	t.merge(n, i-1)
	return old
}

// merge joins the children at i and i+1 if one of them is underfull and the result has space to spare.
func (t *tree) merge(n *node, i int) {
	if i < 0 || i+1 >= len(n.children) {
		return
	}
	left, right := n.children[i], n.children[i+1]
	if min(len(left.refs), len(right.refs)) >= minFanout || len(left.refs)+len(right.refs) > maxFanout-minFanout {
		return
	}

	left = t.mutable(left)
	left.join(t.arena, right)
	n.children[i] = left
	n.delete(i + 1)
}

// insert inserts a record, or a child with its first record, at index i.
func (n *node) insert(a *Arena, i int, r ref, child *node) {
	key := a.key(r)
	if len(n.refs) == 0 {
		n.prefix = slices.Clone(key)
	}
	n.shortenPrefix(a, key)
	n.heads = slices.Insert(n.heads, i, headOf(key[len(n.prefix):]))
	n.refs = slices.Insert(n.refs, i, r)
	if child != nil {
		n.children = slices.Insert(n.children, i, child)
	}
}

// replace replaces the record at i. It does not read the old one, which may have been freed.
func (n *node) replace(a *Arena, i int, r ref) {
	if n.refs[i] == r {
		return
	}
	n.refs[i] = r
	key := a.key(r)
	n.shortenPrefix(a, key)
	n.heads[i] = headOf(key[len(n.prefix):])
}

func (n *node) delete(i int) {
	n.heads = slices.Delete(n.heads, i, i+1)
	n.refs = slices.Delete(n.refs, i, i+1)
	if n.children != nil {
		n.children = slices.Delete(n.children, i, i+1)
	}
}

// split moves the entries from i on to a new node.
func (n *node) split(a *Arena, i int) (right *node) {
	right = &node{version: n.version, prefix: n.prefix, heads: slices.Clone(n.heads[i:]), refs: slices.Clone(n.refs[i:])}
	n.heads = n.heads[:i]
	n.refs = n.refs[:i]
	if n.children != nil {
		right.children = slices.Clone(n.children[i:])
		clear(n.children[i:])
		n.children = n.children[:i]
	}

	n.lengthenPrefix(a)
	right.lengthenPrefix(a)
	return right
}

// join appends the entries of right, the next sibling, to n.
func (n *node) join(a *Arena, right *node) {
	n.shortenPrefix(a, right.prefix)
	n.refs = append(n.refs, right.refs...)
	n.children = append(n.children, right.children...)
	n.heads = append(n.heads, right.heads...)
	n.setHeads(a)
}

// shortenPrefix shortens the prefix until key shares it.
func (n *node) shortenPrefix(a *Arena, key []byte) {
	if !bytes.HasPrefix(key, n.prefix) {
		n.prefix = n.prefix[:commonLen(n.prefix, key)]
		n.setHeads(a)
	}
}

// lengthenPrefix makes the prefix as long as it can be.
func (n *node) lengthenPrefix(a *Arena) {
	if len(n.refs) == 0 {
		return
	}
	first := a.key(n.refs[0])
	if l := commonLen(first, a.key(n.refs[len(n.refs)-1])); l != len(n.prefix) {
		n.prefix = slices.Clone(first[:l])
		n.setHeads(a)
	}
}

func (n *node) setHeads(a *Arena) {
	for i, r := range n.refs {
		n.heads[i] = headOf(a.key(r)[len(n.prefix):])
	}
}

func commonLen(x, y []byte) int {
	for i := range min(len(x), len(y)) {
		if x[i] != y[i] {
			return i
		}
	}
	return min(len(x), len(y))
}

// walk calls f with all records below n.
func (n *node) walk(f func(ref)) {
	for _, child := range n.children {
		child.walk(f)
	}
	if n.children == nil {
		for _, r := range n.refs {
			f(r)
		}
	}
}

// allBetween reports whether all keys of a non-empty tree are in [lower, upper). A nil bound means no bound.
func (t *tree) allBetween(lower, upper []byte) bool {
	last := t.root
	for last.children != nil {
		last = last.children[len(last.children)-1]
	}
	return bytes.Compare(t.arena.key(t.root.refs[0]), lower) >= 0 &&
		(upper == nil || bytes.Compare(t.arena.key(last.refs[len(last.refs)-1]), upper) < 0)
}

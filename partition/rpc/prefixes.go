package rpc

import (
	"bytes"
	"slices"
)

// Prefixes is a sorted set of key prefixes. No prefix starts with another, so matching a key takes one binary search.
type Prefixes [][]byte

// Append adds a prefix, unless the set already covers it. Prefixes must be appended in ascending order.
func (p Prefixes) Append(prefix []byte) Prefixes {
	if len(p) > 0 && bytes.HasPrefix(prefix, p[len(p)-1]) {
		return p
	}
	return append(p, prefix)
}

// Match reports whether a key starts with one of the prefixes.
func (p Prefixes) Match(key []byte) bool {
	i, isEqual := slices.BinarySearchFunc(p, key, bytes.Compare)
	return isEqual || (i > 0 && bytes.HasPrefix(key, p[i-1]))
}

// Common returns the longest common prefix of the set, which must not be empty.
func (p Prefixes) Common() []byte {
	first, last := p[0], p[len(p)-1]
	n := 0
	for n < min(len(first), len(last)) && first[n] == last[n] {
		n++
	}
	return first[:n]
}

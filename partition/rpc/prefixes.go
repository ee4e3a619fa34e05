package rpc

import (
	"bytes"
	"slices"
)

// Prefixes is a set of prefixes of keys. They are sorted, and none starts with another, so one search matches a key.
type Prefixes [][]byte

// Append adds a prefix that sorts before none of those added so far.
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

// Common returns the longest prefix with which all start. There must be at least one.
func (p Prefixes) Common() []byte {
	first, last := p[0], p[len(p)-1]
	n := 0
	for n < min(len(first), len(last)) && first[n] == last[n] {
		n++
	}
	return first[:n]
}

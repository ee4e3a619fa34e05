package merge

import (
	"bytes"
	"slices"

	"pipelinedht/partition"
)

// Compare compares two keys in the order of a listing.
func Compare(l *partition.Listing, a, b []byte) int {
	if l.Reverse {
		return bytes.Compare(b, a)
	}
	return bytes.Compare(a, b)
}

// Cursor returns the bound at which a listing starts.
func Cursor(l *partition.Listing) []byte {
	if l.Reverse {
		return l.Before
	}
	return l.After
}

// Rest returns a copy of l that continues after cursor.
func Rest(l *partition.Listing, cursor []byte) partition.Listing {
	rest := *l
	if l.Reverse {
		rest.Before = cursor
	} else {
		rest.After = cursor
	}
	return rest
}

// Sort sorts keys in the order of a listing.
func Sort(l *partition.Listing, keys [][]byte) {
	slices.SortFunc(keys, func(a, b []byte) int { return Compare(l, a, b) })
}

// Search is slices.BinarySearch for a key among the items of a listing.
func Search(l *partition.Listing, items []partition.Listed, key []byte) (index int, found bool) {
	return slices.BinarySearchFunc(items, key, func(item partition.Listed, key []byte) int { return Compare(l, item.Key, key) })
}

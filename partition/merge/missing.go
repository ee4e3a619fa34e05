package merge

import (
	"bytes"
	"slices"

	"pipelinedht/partition"
)

// Missing returns those of some unread keys that could change a page, ascending. A key cannot if it lies beyond the
// page's end, or in a folder that the page has anyway. Keys that matter only if a lower one does too are left out, so
// the result is short.
func Missing(l *partition.Listing, page *partition.Page, unread [][]byte) (keys [][]byte) {
	slices.SortFunc(unread, bytes.Compare)
	var lastFolder []byte
	for _, key := range unread {
		if page.Next != nil && bytes.Compare(key, page.Next) > 0 {
			break
		}
		folder := l.CommonPrefix(key)
		if folder == nil {
			return append(keys, key)
		}

		_, isListed := Search(page.Items, folder)
		if !isListed && !bytes.Equal(folder, lastFolder) {
			keys = append(keys, key)
		}
		lastFolder = folder
	}
	return keys
}

// Search is slices.BinarySearch for a key among items.
func Search(items []partition.Listed, key []byte) (index int, found bool) {
	return slices.BinarySearchFunc(items, key, func(item partition.Listed, key []byte) int { return bytes.Compare(item.Key, key) })
}

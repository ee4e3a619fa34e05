package merge

import (
	"bytes"

	"pipelinedht/partition"
)

// Missing returns those of some unread keys that could change a page, in its order. A key cannot if it lies beyond the
// page's end, or in a folder that the page has anyway. Keys that matter only if an earlier one does too are left out, so
// the result is short.
func Missing(l *partition.Listing, page *partition.Page, unread [][]byte) (keys [][]byte) {
	Sort(l, unread)
	var lastFolder []byte
	for _, key := range unread {
		if page.Next != nil && Compare(l, key, page.Next) > 0 {
			break
		}
		folder := l.CommonPrefix(key)
		if folder == nil {
			return append(keys, key)
		}

		_, isListed := Search(l, page.Items, folder)
		if !isListed && !bytes.Equal(folder, lastFolder) {
			keys = append(keys, key)
		}
		lastFolder = folder
	}
	return keys
}

package merge

import (
	"bytes"

	"pipelinedht/partition"
)

// Missing takes the keys that could not be read for a page, and returns those that could change the page, in listing
// order. It skips keys beyond the page's end, and keys under a common prefix that the page already has. To keep the
// result short, it returns one key per common prefix, and stops after the first key that would be listed individually.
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

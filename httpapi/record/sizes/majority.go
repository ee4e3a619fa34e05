package sizes

import "bytes"

// maxDepth bounds the work and memory for keys with very many delimiters.
const maxDepth = 8

// majority finds the deepest folder that holds over half of all bytes. That saves a scan for each level on the way to it.
// Such a folder is the largest of its depth, so two folders for each depth are enough.
type majority [maxDepth]struct{ current, largest folder }

type folder struct {
	name []byte
	size Size
}

// add counts a key in its folder at that depth. Keys come in byte order.
func (m *majority) add(depth int, name []byte, size Size) {
	current := &m[depth].current
	if !bytes.Equal(current.name, name) {
		*current = folder{name: append(current.name[:0], name...)}
	}
	current.size.add(size)

	largest := &m[depth].largest
	if current.size.Bytes > largest.size.Bytes {
		*largest = folder{name: append(largest.name[:0], name...), size: current.size}
	}
}

// find returns the folder, or nil if there is none.
func (m *majority) find(total Size) *Entry {
	for depth := maxDepth - 1; depth >= 0; depth-- {
		largest := m[depth].largest
		if 2*largest.size.Bytes > total.Bytes {
			return new(newEntry(largest.name, true, largest.size))
		}
	}
	return nil
}

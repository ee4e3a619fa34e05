package sizes

import "bytes"

// maxDepth bounds the work and memory for keys with very many delimiters.
const maxDepth = 8

// majority finds the deepest folder that holds over half of all bytes, which saves the user one scan per level. That
// folder must be the largest at its depth, so it is enough to track the current and the largest folder per depth.
type majority [maxDepth]struct{ current, largest folder }

type folder struct {
	name []byte
	size Size
}

// add adds a key's size to the named folder at the given depth. Keys must arrive in byte order.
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

// find returns the deepest folder with over half of total's bytes, or nil.
func (m *majority) find(total Size) *Entry {
	for depth := maxDepth - 1; depth >= 0; depth-- {
		largest := m[depth].largest
		if 2*largest.size.Bytes > total.Bytes {
			return new(newEntry(largest.name, true, largest.size))
		}
	}
	return nil
}

package host

// maxArenaChunk limits the size of an arena's chunks, in bytes, and so the memory that a wrong estimate wastes.
const maxArenaChunk = 32 << 10

// arena copies many short byte strings into few allocations. It never reuses memory. One copy keeps its whole chunk
// alive, so use an arena only for strings with the same lifetime, such as the values of one page.
type arena struct{ free []byte }

// clone returns a copy of b. expected estimates how many strings of about this size remain, including b.
func (a *arena) clone(b []byte, expected int) []byte {
	if len(b) == 0 || len(b) > maxArenaChunk/8 {
		return append([]byte{}, b...)
	}
	if len(b) > len(a.free) {
		a.free = make([]byte, min(expected*len(b), maxArenaChunk))
	}

	n := copy(a.free, b)
	b, a.free = a.free[:n:n], a.free[n:]
	return b
}

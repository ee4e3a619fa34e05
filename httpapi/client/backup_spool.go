package client

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"sync"

	"pipelinedht/httpapi/client/tempfile"
)

// spoolMemory is how many bytes a spool buffers before it writes to its file.
const spoolMemory = 2 << 20

// spoolBuffers pools the spools' buffers. Growing a new buffer for each partition would create five times as much
// garbage as data.
var spoolBuffers = sync.Pool{New: func() any { return new([spoolMemory]byte) }}

// spoolBudget is the disk space that all spools of a backup or restore share.
type spoolBudget struct {
	dir  string
	free func(dir string) int64

	mu   sync.Mutex
	used int64
}

// newSpoolBudget returns a budget for files in dir, or in os.TempDir if dir is empty.
func newSpoolBudget(dir string) *spoolBudget {
	return &spoolBudget{dir: cmp.Or(dir, os.TempDir()), free: tempfile.FreeSpace}
}

// reserve reserves n bytes, and reports whether they were available. It rechecks the free space each time, because
// other programs use the disk too.
func (b *spoolBudget) reserve(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used+n > tempfile.Allowance(b.free(b.dir)+b.used) {
		return false
	}
	b.used += n
	return true
}

func (b *spoolBudget) release(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
}

// spool decouples a producer from a consumer. It buffers bytes in memory, and spills them to a temporary file.
type spool struct {
	budget *spoolBudget

	size     int64
	file     *os.File // holds the first size-len(tail) bytes
	reserved int64    // bytes taken from the budget
	buffer   *[spoolMemory]byte
	tail     []byte // bytes not yet in the file; backed by buffer unless the spool is full
	full     bool   // the file cannot be created or grow, so the caller must stop adding
}

// add appends p. It never loses bytes: what does not fit into the file stays in memory.
func (s *spool) add(p []byte) {
	if s.buffer == nil {
		s.buffer = spoolBuffers.Get().(*[spoolMemory]byte)
		s.tail = s.buffer[:0]
	}

	s.size += int64(len(p))
	if len(s.tail)+len(p) >= spoolMemory && !s.full {
		if s.spill(p) {
			return
		}
		s.full = true
	}
	s.tail = append(s.tail, p...)
}

// spill writes the tail and then p to the file, and reports whether both have fitted. If not, the tail is unchanged.
func (s *spool) spill(p []byte) bool {
	size := int64(len(s.tail) + len(p))
	if !s.budget.reserve(size) {
		return false
	}
	s.reserved += size

	if s.file == nil {
		file, err := tempfile.Create(s.budget.dir, ".dht-spool-")
		if err != nil {
			return false
		}
		s.file = file
	}

	for _, part := range [][]byte{s.tail, p} {
		if _, err := s.file.Write(part); err != nil {
			return false
		}
	}
	s.tail = s.tail[:0]
	return true
}

// reader returns everything that was added.
func (s *spool) reader() io.Reader {
	if s.file == nil {
		return bytes.NewReader(s.tail)
	}
	return io.MultiReader(io.NewSectionReader(s.file, 0, s.size-int64(len(s.tail))), bytes.NewReader(s.tail))
}

// close deletes the file, and returns its space to the budget. The spool's readers must not be used again.
func (s *spool) close() {
	if s.buffer != nil {
		spoolBuffers.Put(s.buffer)
	}
	if s.file != nil {
		s.file.Close()
	}
	s.budget.release(s.reserved)
	*s = spool{budget: s.budget} // a second close must not give the buffer to two spools
}

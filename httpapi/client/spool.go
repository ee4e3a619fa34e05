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

// reserve takes n bytes if they are available. It checks the free space each time, because others write too.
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
	tail     []byte
	full     bool // the file cannot be created or grow, so the caller must stop adding
}

// add appends p. It never loses bytes: what does not fit into the file stays in memory.
func (s *spool) add(p []byte) {
	s.size, s.tail = s.size+int64(len(p)), append(s.tail, p...)
	if len(s.tail) < spoolMemory || s.full {
		return
	}
	s.full = !s.budget.reserve(int64(len(s.tail)))
	if s.full {
		return
	}
	s.reserved += int64(len(s.tail))
	s.full = s.writeTail() != nil
	if !s.full {
		s.tail = s.tail[:0]
	}
}

func (s *spool) writeTail() (err error) {
	if s.file == nil {
		s.file, err = tempfile.Create(s.budget.dir, ".dht-spool-")
		if err != nil {
			return err
		}
	}
	_, err = s.file.Write(s.tail)
	return err
}

// reader returns everything that was added.
func (s *spool) reader() io.Reader {
	if s.file == nil {
		return bytes.NewReader(s.tail)
	}
	return io.MultiReader(io.NewSectionReader(s.file, 0, s.size-int64(len(s.tail))), bytes.NewReader(s.tail))
}

// close deletes the file and returns its space to the budget.
func (s *spool) close() {
	if s.file != nil {
		s.file.Close()
	}
	s.budget.release(s.reserved)
}

package client

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"sync"
)

const (
	// The spools of a backup or restore take at most 1/spoolShare of the free space, and maxSpooled bytes. Their
	// file system may also have the backup's file or a node's data, or be memory.
	spoolShare, maxSpooled = 20, 4 << 30
	// spoolMemory is how many bytes a spool collects in memory before it writes them to its file.
	spoolMemory = 2 << 20
)

// spoolBudget is the disk space that all spools of a backup or restore share.
type spoolBudget struct {
	dir  string
	free func(dir string) int64

	mu   sync.Mutex
	used int64
}

// newSpoolBudget returns a budget for files in dir; "": os.TempDir.
func newSpoolBudget(dir string) *spoolBudget {
	return &spoolBudget{dir: cmp.Or(dir, os.TempDir()), free: freeSpace}
}

// reserve takes n bytes if they are left. It asks for the free space each time, because others write too.
func (b *spoolBudget) reserve(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used+n > min((b.free(b.dir)+b.used)/spoolShare, maxSpooled) {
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

// spool keeps bytes between two sides of which either may be slow: a few in memory, and more in a temporary file.
type spool struct {
	budget *spoolBudget

	size     int64
	file     *os.File // has the first size-len(tail) bytes
	reserved int64    // of the budget
	tail     []byte
	full     bool // the file cannot be made or cannot grow, so the caller must stop adding
}

// add appends bytes.
func (s *spool) add(p []byte) {
	s.size, s.tail = s.size+int64(len(p)), append(s.tail, p...)
	if len(s.tail) < spoolMemory || s.full {
		return
	}
	if s.full = !s.budget.reserve(int64(len(s.tail))); s.full {
		return
	}
	s.reserved += int64(len(s.tail))
	if s.full = s.writeTail() != nil; !s.full {
		s.tail = s.tail[:0]
	}
}

func (s *spool) writeTail() (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp(s.budget.dir, ".dht-spool-"); err != nil {
			return err
		}
		// The open file stays, and nothing is left behind however the process ends.
		if err := os.Remove(s.file.Name()); err != nil {
			return err
		}
	}
	_, err = s.file.Write(s.tail)
	return err
}

// reader returns all that was added.
func (s *spool) reader() io.Reader {
	if s.file == nil {
		return bytes.NewReader(s.tail)
	}
	return io.MultiReader(io.NewSectionReader(s.file, 0, s.size-int64(len(s.tail))), bytes.NewReader(s.tail))
}

// close frees the file.
func (s *spool) close() {
	if s.file != nil {
		s.file.Close()
		os.Remove(s.file.Name()) // on systems that remove no open file
	}
	s.budget.release(s.reserved)
}

package client

import (
	"bytes"
	"io"
	"os"
)

// spool keeps bytes between two sides of which either may be slow: a few in memory, and more in a temporary
// file. If that file cannot be made or cannot grow, the spool is only full earlier.
type spool struct {
	dir   string // of the file; "": os.TempDir
	limit int64  // the size at which it is full

	size   int64
	file   *os.File // has the first size-len(tail) bytes
	tail   []byte
	failed bool // the file takes no more
}

// spoolMemory is how many bytes a spool collects in memory before it writes them to its file.
const spoolMemory = 2 << 20

// isFull reports whether the caller must stop adding.
func (s *spool) isFull() bool { return s.failed || s.size >= s.limit }

// add appends bytes.
func (s *spool) add(p []byte) {
	s.size, s.tail = s.size+int64(len(p)), append(s.tail, p...)
	if len(s.tail) < spoolMemory || s.failed {
		return
	}
	if s.failed = s.writeTail() != nil; !s.failed {
		s.tail = s.tail[:0]
	}
}

func (s *spool) writeTail() (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp(s.dir, ".dht-spool-"); err != nil {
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
}

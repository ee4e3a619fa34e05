package importfile

import (
	"bytes"
	"fmt"
	"os"

	"pipelinedht/httpapi/client/tempfile"
)

// spool buffers a row of unknown length. Bytes beyond maxRowBytes go to a temporary file, because a decompressor's
// window may already hold the whole row in memory.
type spool struct {
	chunks [][]byte // growing a single slice would allocate several times the row's length
	rest   *os.File
	length int
}

// add appends a copy of chunk.
func (s *spool) add(chunk []byte) error {
	if s.rest == nil && s.length >= maxRowBytes {
		s.createFile()
	}

	s.length += len(chunk)
	if s.rest == nil {
		s.chunks = append(s.chunks, bytes.Clone(chunk))
		return nil
	}
	if _, err := s.rest.Write(chunk); err != nil {
		return fmt.Errorf("cannot write a long row to a temporary file: %w. Set TMPDIR to a folder with more space", err)
	}
	return nil
}

func (s *spool) createFile() {
	file, err := tempfile.Create("", "dht-import-")
	if err != nil {
		return // the row stays in memory, so that an import also works in a read-only container
	}
	s.rest = file
}

func (s *spool) bytes() ([]byte, error) {
	text := make([]byte, s.length)
	n := 0
	for _, chunk := range s.chunks {
		n += copy(text[n:], chunk)
	}
	if s.rest == nil {
		return text, nil
	}
	_, err := s.rest.ReadAt(text[n:], 0)
	return text, err
}

func (s *spool) reset() {
	if s.rest != nil {
		_ = s.rest.Close()
	}
	*s = spool{}
}

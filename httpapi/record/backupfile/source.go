package backupfile

import (
	"bufio"
	"errors"
	"io"
)

// Source is a verified backup: a single file, or a restore point of a repository.
type Source interface {
	Summary() Summary
	// Records calls fn with each record. Partitions come in any order, each in one piece and with ascending keys. A
	// record's TTL counts from the time of its snapshot, which may differ within a partition. Records may be called
	// again, but not concurrently.
	Records(fn LineFunc) error
}

// OpenFile reads a whole file and verifies it. The Source reads it again, so it must stay open.
func OpenFile(file io.ReadSeeker) (Source, error) {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	in := bufio.NewReader(file)
	if start, _ := in.Peek(len(PiecesNotice)); string(start) == PiecesNotice { // Scan reports an error
		return nil, errInPieces
	}

	contents, err := Scan(in, nil)
	if err != nil {
		return nil, err
	}
	if contents.IsIncrement {
		return nil, errors.New("the file has only the changes since an earlier backup: restore from the repository that it belongs to")
	}
	return fileSource{file, contents}, nil
}

type fileSource struct {
	file     io.ReadSeeker
	contents *Contents
}

func (f fileSource) Summary() Summary { return f.contents.Summary }

func (f fileSource) Records(fn LineFunc) error {
	if _, err := f.file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	return f.contents.Records(f.file, fn)
}

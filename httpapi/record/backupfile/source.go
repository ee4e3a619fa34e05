package backupfile

import (
	"bufio"
	"errors"
	"io"
)

// Source is a verified backup: a single file, or a restore point of a repository.
type Source interface {
	Summary() Summary
	// Records calls fn with each record. Partitions come in any order, but each partition's records are contiguous and
	// sorted by key. A record's TTL counts from the time in its snapshot marker, which may vary within a partition.
	// Records may be called repeatedly, but not concurrently.
	Records(fn LineFunc) error
}

// OpenFile reads and verifies a whole file. The file must stay open while the Source is in use.
func OpenFile(file io.ReadSeeker) (Source, error) {
	if _, err := file.Seek(0, io.SeekStart); err != nil {
		return nil, err
	}
	in := bufio.NewReader(file)
	if start, _ := in.Peek(len(PiecesNotice)); string(start) == PiecesNotice { // read errors are left for Scan to report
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

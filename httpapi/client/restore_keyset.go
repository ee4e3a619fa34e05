package client

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"pipelinedht/httpapi/client/tempfile"
	"pipelinedht/partition"
)

// keySet holds any number of backup keys in a few MiB of memory.
//
// A backup has one sorted run of keys per partition. The set stores the runs in arrival order, and spills them to a
// temporary file. Lookups come from a listing, so they are sorted too, and each only advances a cursor in its key's
// run.
//
// Keys are prefix-compressed: the length of the prefix shared with the previous key, the length of the suffix, and the
// suffix.
type keySet struct {
	runs    []keyRun // indexed by partition
	file    *os.File // nil until the first spill
	spilled int64
	tail    []byte // bytes not yet spilled to file
}

// keyRun is the keys of one partition.
type keyRun struct {
	start, end int64
	key        []byte // the last key added or read
	in         *bufio.Reader
}

func newKeySet(partitions int) *keySet { return &keySet{runs: make([]keyRun, partitions)} }

func (s *keySet) runOf(key string) *keyRun { return &s.runs[partition.Of([]byte(key), len(s.runs))] }

func (s *keySet) size() int64 { return s.spilled + int64(len(s.tail)) }

// add adds the next key of the backup. An out-of-order key is an error, because lookups would miss it.
func (s *keySet) add(key string) error {
	run := s.runOf(key)
	if run.key == nil {
		run.start = s.size()
	} else if run.end != s.size() || key <= string(run.key) {
		return fmt.Errorf("%w: its key %.80q is out of order", ErrDamaged, key)
	}

	shared := 0
	for shared < min(len(key), len(run.key)) && key[shared] == run.key[shared] {
		shared++
	}
	s.tail = binary.AppendUvarint(s.tail, uint64(shared))
	s.tail = binary.AppendUvarint(s.tail, uint64(len(key)-shared))
	s.tail = append(s.tail, key[shared:]...)
	run.key = append(run.key[:0], key...)
	run.end = s.size()

	if len(s.tail) < spoolMemory {
		return nil
	}
	return s.spill()
}

// spill moves the tail into the file.
func (s *keySet) spill() error {
	if err := s.writeTail(); err != nil {
		return fmt.Errorf("cannot write the backup's key names to a temporary file: %w; set TMPDIR to a directory with more space", err)
	}
	s.spilled = s.size()
	s.tail = s.tail[:0]
	return nil
}

func (s *keySet) writeTail() (err error) {
	free := tempfile.FreeSpace(os.TempDir())
	if free > 0 && s.size() > free { // a node may need that disk too
		return errors.New("they would take over half of the free space")
	}

	if s.file == nil {
		s.file, err = tempfile.Create("", ".dht-keys-")
		if err != nil {
			return err
		}
	}

	_, err = s.file.Write(s.tail)
	return err
}

// finish must be called after the last add and before the first lookup.
func (s *keySet) finish() error {
	var all io.ReaderAt = bytes.NewReader(s.tail)
	if s.file != nil {
		if err := s.spill(); err != nil {
			return err
		}
		all = s.file
	}

	for i := range s.runs {
		run := &s.runs[i]
		run.key = run.key[:0]
		run.in = bufio.NewReaderSize(io.NewSectionReader(all, run.start, run.end-run.start), spoolMemory/len(s.runs))
	}
	return nil
}

// contains reports whether key is in the set. Keys must ascend from call to call.
func (s *keySet) contains(key string) (bool, error) {
	run := s.runOf(key)
	for string(run.key) < key {
		if _, err := run.in.Peek(1); err == io.EOF {
			return false, nil
		}
		if err := run.advance(); err != nil {
			return false, fmt.Errorf("cannot read the names of the backup's keys: %w", err)
		}
	}
	return string(run.key) == key, nil
}

func (r *keyRun) advance() error {
	shared, err := binary.ReadUvarint(r.in)
	if err != nil {
		return err
	}
	rest, err := binary.ReadUvarint(r.in)
	if err != nil {
		return err
	}
	r.key = slices.Grow(r.key[:shared], int(rest))[:shared+rest]
	_, err = io.ReadFull(r.in, r.key[shared:])
	return err
}

func (s *keySet) close() {
	if s.file != nil {
		s.file.Close()
	}
}

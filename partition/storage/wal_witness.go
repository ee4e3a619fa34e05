package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/wal"
)

// A crash during a flush leaves several WALs. If an older WAL is missing, empty or truncated at a record boundary,
// Pebble still replays the later WALs, and no peer would notice the lost writes.
//
// To detect this, a WAL gets a witness when the next WAL starts, or when the store closes without a flush. The witness
// is an empty file whose name records the WAL's length: "synced.000012.log.5678". Pebble has synced and closed the WAL
// by then, and never reuses its number, so the witness stays correct whichever release runs next. After a crash the
// newest WAL has no witness, but a loss of the latest writes shows in the replicas' log positions.

// maxWALTrailer is the maximum number of bytes after the last record of a closed WAL: padding and an end marker. Any
// record plus the end marker is longer, so a lost record cannot pass as the trailer.
const maxWALTrailer = 32

// witnessWAL records the length of a closed WAL in a witness file. If another WAL follows, Pebble syncs the directory,
// and so the witness, before writing to the new WAL.
func witnessWAL(fsys vfs.FS, closed *preallocatedWAL) error {
	dir := fsys.PathDir(closed.path)
	return createWitness(fsys, fsys.PathJoin(dir, witnessName(fsys.PathBase(closed.path), closed.written)))
}

// removeWALWitness removes the witness of a WAL that Pebble no longer needs. A WAL that is merely missing must keep its
// witness, because something else may have deleted the WAL. Errors are ignored: a leftover witness is harmless, and is
// removed when the next manifest starts.
func removeWALWitness(fsys vfs.FS, path string) {
	dir, name := fsys.PathDir(path), fsys.PathBase(path)
	if synced, err := witnessedBytes(fsys, dir, name); err == nil {
		_ = fsys.Remove(fsys.PathJoin(dir, witnessName(name, synced)))
	}
}

// checkWALs verifies that each WAL that Pebble will replay is readable up to the length that its witness file records,
// if it has one.
func checkWALs(fsys vfs.FS, dir, manifest string) error {
	first, err := firstUnflushedWAL(fsys, fsys.PathJoin(dir, manifest))
	if err != nil {
		return err
	}
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}

	for _, name := range names {
		file, synced, isWitness := parseWitnessName(name)
		number, _ := strconv.ParseUint(strings.TrimSuffix(file, walSuffix), 10, 64)
		if !isWitness || !isWAL(file) || number < first {
			continue
		}

		if err := verifyWAL(fsys, fsys.PathJoin(dir, file), wal.NumWAL(number), synced); err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
	}
	return nil
}

// verifyWAL returns an error unless a WAL's records are readable up to its synced length.
func verifyWAL(fsys vfs.FS, path string, number wal.NumWAL, synced int64) error {
	file, err := fsys.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	records := newRecordReader(record.NewReader, io.LimitReader(file, synced), number)
	return verifyRecords(records, synced, maxWALTrailer)
}

// newRecordReader calls record.NewReader, which takes the WAL's number as a type that Pebble does not export.
func newRecordReader[N ~uint64](newReader func(io.Reader, N) *record.Reader, file io.Reader, number wal.NumWAL) *record.Reader {
	return newReader(file, N(number))
}

// firstUnflushedWAL returns the number of the first WAL that a manifest does not cover. Pebble has no API for that.
func firstUnflushedWAL(fsys vfs.FS, manifestPath string) (first uint64, err error) {
	manifest, err := fsys.Open(manifestPath)
	if err != nil {
		return 0, err
	}
	defer manifest.Close()

	var edit bytes.Buffer
	for records := record.NewReader(manifest, 0); ; {
		r, err := records.Next()
		if err == nil {
			edit.Reset()
			_, err = edit.ReadFrom(r)
		}

		if errors.Is(err, io.EOF) || record.IsInvalidRecord(err) { // Pebble also stops reading here
			return first, nil
		}
		if err != nil {
			return 0, err
		}
		first = max(first, logNumberOf(&edit))
	}
}

// logNumberOf returns the number of the first unflushed WAL from a manifest record, or 0 if the record has none. The
// record is a LevelDB VersionEdit, a series of tagged fields, in which only the comparator name can precede the log
// number.
func logNumberOf(edit *bytes.Buffer) uint64 {
	const tagComparator, tagLogNumber = 1, 2
	next := func() uint64 {
		n, _ := binary.ReadUvarint(edit) // Pebble itself rejects a malformed record
		return n
	}

	tag := next()
	if tag == tagComparator {
		nameLength := next()
		edit.Next(int(min(nameLength, uint64(edit.Len()))))
		tag = next()
	}
	if tag != tagLogNumber {
		return 0
	}
	return next()
}

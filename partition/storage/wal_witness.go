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

// A crash during a flush leaves several WALs. If an older one is cut short between two records, is empty or is missing,
// Pebble replays the later ones over the hole, and no peer would notice. So a WAL gets a witness, as the manifest has, once
// the next one begins, or the store closes without a flush: "synced.000012.log.5678". Pebble has synced and closed it by then,
// and never uses its number again, so whichever release runs next, the witness stays true. After a crash the newest WAL has
// none, but a replica that lacks its last writes says so.

// maxWALTrailer is the most that follows the last record of a closed WAL: padding, and an end marker. Any record with that
// marker is longer.
const maxWALTrailer = 32

// witnessWAL records the length of a closed WAL. If another follows, Pebble syncs the directory before it writes to that.
func witnessWAL(fsys vfs.FS, closed *preallocatedWAL) error {
	dir := fsys.PathDir(closed.path)
	return createWitness(fsys, fsys.PathJoin(dir, witnessName(fsys.PathBase(closed.path), closed.written)))
}

// removeWALWitness is for a WAL that Pebble no longer needs. That a WAL is gone is not reason enough, because somebody else may
// have deleted it. After an error the witness does no harm, and goes when the next manifest begins.
func removeWALWitness(fsys vfs.FS, path string) {
	dir, name := fsys.PathDir(path), fsys.PathBase(path)
	if synced, err := witnessedBytes(fsys, dir, name); err == nil {
		_ = fsys.Remove(fsys.PathJoin(dir, witnessName(name, synced)))
	}
}

// checkWALs compares the WALs that Pebble is going to replay with their witnesses.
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

// verifyWAL returns an error unless all records in the first bytes of a WAL can be read.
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

		if errors.Is(err, io.EOF) || record.IsInvalidRecord(err) { // where Pebble stops, too
			return first, nil
		}
		if err != nil {
			return 0, err
		}
		first = max(first, logNumberOf(&edit))
	}
}

// logNumberOf returns the first unflushed WAL that a manifest's record names, or 0. The format is LevelDB's VersionEdit:
// tagged fields of varints, where only the comparator's name comes before that number.
func logNumberOf(edit *bytes.Buffer) uint64 {
	const tagComparator, tagLogNumber = 1, 2
	next := func() uint64 {
		n, _ := binary.ReadUvarint(edit) // Pebble refuses a record that it cannot decode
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

package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble treats a corrupt record in its manifest as a torn write, and ignores the rest of the manifest. It then deletes
// the sstables listed there and replays the later WALs, which leaves a hole in the data. The replicas' logs can still
// look complete, so no peer would notice.
//
// To detect this, the name of an empty file, the witness, records how many bytes of the manifest were synced:
// "synced.MANIFEST-000005.1234". The witness is renamed after each fsync of the manifest. The rename needs no fsync: an
// older name is still a valid lower bound, and Pebble discards a WAL only after the rename, in the same directory.
// Earlier releases ignore the witness, but start a new manifest before they change anything. No crash of any release
// can therefore leave an incorrect witness.
//
// Looking for a gap between the sequence numbers of the manifest and the WAL would need no extra file, but is
// unreliable: an excise also leaves a gap, and an empty WAL hides one.

const (
	manifestPrefix = "MANIFEST-"
	witnessPrefix  = "synced."
)

type manifestWitness struct {
	manifest string // file name of the manifest
	synced   int64  // bytes
}

func witnessName(file string, synced int64) string {
	return fmt.Sprintf("%s%s.%d", witnessPrefix, file, synced)
}

func parseWitnessName(name string) (file string, synced int64, isWitness bool) {
	rest, isWitness := strings.CutPrefix(name, witnessPrefix)
	suffix := filepath.Ext(rest)
	synced, _ = strconv.ParseInt(strings.TrimPrefix(suffix, "."), 10, 64)
	return strings.TrimSuffix(rest, suffix), synced, isWitness
}

// witnessedBytes returns a file's synced length, as recorded in the name of its witness file, or 0 if there is no
// witness.
func witnessedBytes(fsys vfs.FS, dir, file string) (synced int64, err error) {
	names, err := fsys.List(dir)
	for _, name := range names {
		if witnessed, n, isWitness := parseWitnessName(name); isWitness && witnessed == file {
			synced = max(synced, n)
		}
	}
	return synced, err
}

// verify returns a corruption error unless the first w.synced bytes of the manifest are readable.
func (w *manifestWitness) verify(manifest io.Reader) error {
	return verifyRecords(record.NewReader(io.LimitReader(manifest, w.synced), 0), w.synced, 0)
}

// verifyRecords returns a corruption error unless a file has valid records up to its synced length. A trailer of up to
// maxTrailer bytes is allowed.
func verifyRecords(records *record.Reader, synced, maxTrailer int64) error {
	end, err := readRecords(records)
	if err == nil && end+maxTrailer < synced {
		err = fmt.Errorf("%w: the file is readable only up to byte %d, but %d bytes were synced", pebble.ErrCorruption, end, synced)
	}
	return err
}

// readRecords returns the end offset of the last valid record in a manifest or WAL. A tail that could be a torn write
// is not an error.
func readRecords(records *record.Reader) (end int64, err error) {
	for {
		r, err := records.Next()
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}

		switch {
		case err == io.EOF, errors.Is(err, record.ErrUnexpectedEOF):
			return end, nil
		case errors.Is(err, record.ErrInvalidChunk), errors.Is(err, record.ErrZeroedChunk):
			return end, fmt.Errorf("%w: after byte %d: %w", pebble.ErrCorruption, end, err)
		case err != nil:
			return end, err
		}
		end = records.Offset()
	}
}

// checkManifest verifies that the current manifest is readable up to the synced length that its witness file records,
// if it has one.
func checkManifest(fsys vfs.FS, dir, manifest string) error {
	synced, err := witnessedBytes(fsys, dir, manifest)
	if err != nil {
		return err
	}
	witness := manifestWitness{manifest, synced}

	file, err := fsys.Open(fsys.PathJoin(dir, manifest))
	if err == nil {
		defer file.Close()
		err = witness.verify(file)
	}
	if err != nil {
		return openError(fmt.Errorf("%s: %w", manifest, err), true)
	}
	return nil
}

// isCurrentManifest reports whether name is the manifest that was synced most recently.
func (f *failure) isCurrentManifest(name string) bool { return f.witness.Load().manifest == name }

// witnessedManifest wraps a manifest that is being written, and records its length in a witness file's name after each
// Sync. Pebble uses it from one goroutine at a time.
type witnessedManifest struct {
	vfs.File
	fs      failStopFS
	dir     string
	written manifestWitness // length written so far, which the next Sync records
	path    string          // path of the witness file; "" if there is none yet
}

func (f failStopFS) createManifest(path string, c vfs.DiskWriteCategory) (vfs.File, error) {
	m := &witnessedManifest{fs: f, dir: f.PathDir(path), written: manifestWitness{manifest: f.PathBase(path)}}
	err := removeStaleWitnesses(f.FS, m.dir)
	if err == nil {
		m.File, err = f.FS.Create(path, c)
	}
	if err != nil {
		return nil, err
	}
	return m, nil
}

// removeStaleWitnesses removes the witnesses of files that no longer exist. A crash may have left a witness with the
// same number as the manifest about to be created. The removal is durable before the new manifest is used, because
// failStopFS syncs the directory before it creates a marker.
func removeStaleWitnesses(fsys vfs.FS, dir string) error {
	names, err := fsys.List(dir)
	for _, name := range names {
		file, _, isWitness := parseWitnessName(name)
		if !isWitness || slices.Contains(names, file) {
			continue
		}

		// Pebble may concurrently remove an obsolete WAL, which also removes its witness.
		if removeErr := fsys.Remove(fsys.PathJoin(dir, name)); !errors.Is(removeErr, fs.ErrNotExist) {
			err = errors.Join(err, removeErr)
		}
	}
	return err
}

func (m *witnessedManifest) Write(p []byte) (int, error) {
	n, err := m.File.Write(p)
	m.written.synced += int64(n)
	return n, err
}

func (m *witnessedManifest) Sync() error {
	if err := m.File.Sync(); err != nil {
		return err
	}
	m.fs.failure.witness.Store(new(m.written))

	m.fs.failure.checkPath()
	if err := m.fs.failure.err(); err != nil {
		return err
	}
	return m.moveWitness(m.fs.PathJoin(m.dir, witnessName(m.written.manifest, m.written.synced)))
}

// moveWitness renames the witness, or creates it if there is none.
func (m *witnessedManifest) moveWitness(to string) error {
	from := m.path
	m.path = to
	if from != "" {
		if err := m.fs.FS.Rename(from, to); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	return createWitness(m.fs.FS, to)
}

func createWitness(fsys vfs.FS, path string) error {
	file, err := fsys.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	return file.Close()
}

package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"pipelinedht/partition/legacy"
)

// errNoWitness is returned by Open for a legacy store that lacks its witness, so that IsLegacy did not recognize it.
//
// The witness is a marker file whose name records how many bytes of the newest WAL and manifest were durable, which
// distinguishes corruption from a torn write.
var errNoWitness = errors.New("this store from the first release lacks its marker.witness.* file: copy the directory here again, " +
	"with all files; the file is also missing if the node's very first start was interrupted, in which case nothing was ever stored")

// IsLegacy reports whether a directory has a store in the legacy format. Only the first release creates the witness
// marker, and it does so before it stores anything.
func IsLegacy(fsys vfs.FS, dir string) (bool, error) {
	witness, err := atomicfs.ReadMarker(fsys, dir, "witness")
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return witness != "", err
}

// checkWitness returns ErrCorrupt if a legacy store's newest WAL or manifest is shorter than the durable length that
// its witness marker records. Pebble would not notice the loss.
func checkWitness(fsys vfs.FS, dir string) error {
	text, err := atomicfs.ReadMarker(fsys, dir, "witness")
	if err != nil {
		return err
	}
	current, err := atomicfs.ReadMarker(fsys, dir, "manifest")
	if err != nil {
		return err
	}
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}

	wal, manifest, err := legacy.Witness(text)
	var newest uint64
	var marker string
	for _, name := range names {
		if digits, isLog := strings.CutSuffix(name, ".log"); isLog {
			number, _ := strconv.ParseUint(digits, 10, 64)
			newest = max(newest, number)
		}
		if strings.HasPrefix(name, "marker.witness.") && strings.HasSuffix(name, "."+text) {
			marker = name
		}
	}

	if err == nil && newest <= wal.Number { // Pebble checks older WALs itself
		end := func(file []byte) int { return legacy.WALEnd(file, wal.Number) }
		err = checkExtent(fsys, fsys.PathJoin(dir, fmt.Sprintf("%06d.log", wal.Number)), wal, end)
	}
	if err == nil && current == fmt.Sprintf("MANIFEST-%06d", manifest.Number) {
		err = checkExtent(fsys, fsys.PathJoin(dir, current), manifest, legacy.ManifestEnd)
	}

	if !errors.Is(err, legacy.ErrCorrupt) {
		return err
	}
	return fmt.Errorf("%w: %w; nothing was changed; only if there is no other replica and no backup, "+
		"rename %s to %s to start the node without the lost data", ErrStoreCorrupt, err, marker, strings.TrimSuffix(marker, text)+legacy.NoWitness)
}

// checkExtent returns legacy.ErrCorrupt if a file is missing, or corrupt within its durable extent. end returns the
// length of the file's valid prefix.
func checkExtent(fsys vfs.FS, path string, durable legacy.Extent, end func(file []byte) int) error {
	if durable.Bytes == 0 {
		return nil
	}

	f, err := fsys.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s is missing", legacy.ErrCorrupt, path)
	}
	if err != nil {
		return err
	}
	content, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}

	if at := end(content); int64(at) < durable.Bytes {
		return fmt.Errorf("%w: %s is readable only up to byte %d, but %d bytes were synced", legacy.ErrCorrupt, path, at, durable.Bytes)
	}
	return nil
}

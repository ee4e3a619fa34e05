package storage

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A crash during a flush leaves several WALs. If an older one is cut short between two records, or is empty, Pebble replays
// the later ones over the hole, and no peer would notice. So a WAL gets a witness, as the manifest has, once the next one
// begins: "synced.000012.log.5678". Pebble has synced and closed it by then, and never uses its number again, so whichever
// release runs next, the witness stays true. The newest WAL needs none: a replica that lacks its last writes says so.

// witnessWAL records the length of a closed WAL. Pebble syncs the directory before it writes to the next one.
func witnessWAL(fsys vfs.FS, closed *preallocatedWAL) error {
	dir := fsys.PathDir(closed.path)
	_ = removeStaleWitnesses(fsys, dir) // they do no harm, and the next WAL tries again
	return createWitness(fsys, fsys.PathJoin(dir, witnessName(fsys.PathBase(closed.path), closed.written)))
}

// checkWAL is for a WAL that Pebble is about to replay. Only Pebble knows which ones are flushed, and no longer matter.
func checkWAL(fsys vfs.FS, path string) error {
	synced, err := witnessedBytes(fsys, fsys.PathDir(path), fsys.PathBase(path))
	if err != nil {
		return err
	}

	info, err := fsys.Stat(path)
	if err == nil && info.Size() < synced {
		err = fmt.Errorf("%w: %s has %d bytes, and had %d", pebble.ErrCorruption, path, info.Size(), synced)
	}
	return err
}

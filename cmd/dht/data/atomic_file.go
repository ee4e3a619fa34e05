package data

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/localfs"
)

// partialPrefix is the name prefix of writeFileAtomic's temporary files. It is independent of the final name, which
// often contains a date, so that the next run can find the files that a killed run left behind.
const partialPrefix = ".dht-partial-"

// writeFileAtomic calls write to fill a partial file, syncs it and renames it to name. On Unix only the owner can read the
// file. It first removes the partial files that killed processes have left in the directory.
func writeFileAtomic(name string, write func(*os.File) error) (size int64, err error) {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return 0, fmt.Errorf("%w: %s is not a regular file: give another name, or - for standard output", cli.ErrUsage, name)
	}

	dir := filepath.Dir(name)
	removeAbandonedFiles(dir)
	f, err := createPartialFile(dir)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		pathErr.Path = dir // the temporary name means nothing to the user
	}
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name()) // no effect after the rename
	defer f.Close()

	if err := write(f); err != nil {
		return 0, err
	}
	size, err = f.Seek(0, io.SeekCurrent)
	if err = errors.Join(err, f.Sync()); err != nil {
		return 0, err
	}

	if err := renameAndClose(f, name); err != nil {
		return 0, err
	}
	return size, localfs.SyncDir(os.Open, dir)
}

// removeAbandonedFiles removes the partial files in dir that no process is writing. It ignores errors, for example on
// another user's file, because a failed cleanup must not prevent the backup.
func removeAbandonedFiles(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), partialPrefix) && entry.Type().IsRegular() {
			removeUnlessInUse(filepath.Join(dir, entry.Name()))
		}
	}
}

package storage

import (
	"errors"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// fullFile is a file on a disk without free space.
type fullFile struct {
	vfs.File
	isClosed bool
}

func (*fullFile) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

func (f *fullFile) Close() error {
	f.isClosed = true
	return nil
}

func TestTableFailsAndIsClosedIfItsBufferCannotBeWritten(t *testing.T) {
	for _, isAborted := range []bool{false, true} {
		disk := &fullFile{File: vfs.NewMemFile(nil)}
		file, _ := bufferTable(disk, nil)
		table := objstorageprovider.NewFileWritable(vfs.NewSyncingFile(file, vfs.SyncingFileOptions{}))
		if err := table.Write(make([]byte, tableBufferBytes/2)); err != nil {
			t.Fatal(err)
		}

		if isAborted {
			table.Abort()
		} else if err := table.Finish(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("Finish returned %v, want ENOSPC", err)
		}

		if !disk.isClosed {
			t.Errorf("aborted %t: the file is still open", isAborted)
		}
	}
}

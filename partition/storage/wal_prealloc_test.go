package storage_test

import (
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// commitMany resets the counters and commits that many small batches.
func commitMany(t *testing.T, s *storage.Store, syncs *walSyncs, commits int) {
	t.Helper()
	slot := create(t, s, 1, 7)
	syncs.all, syncs.grown = 0, 0
	for i := range partition.Seq(commits) {
		commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, i+1, "key", "value"), i) })
	}
}

// walSyncs counts the fsyncs of WALs, and those before which the file's size has changed.
type walSyncs struct {
	fs         vfs.FS
	size       int64
	all, grown int
}

func (l *walSyncs) MaybeError(op errorfs.Op) error {
	if op.Kind == errorfs.OpFileSyncData && strings.HasSuffix(op.Path, ".log") {
		info, err := l.fs.Stat(op.Path)
		if err != nil {
			return err
		}
		if l.all++; info.Size() != l.size {
			l.size = info.Size()
			l.grown++
		}
	}
	return nil
}

func (l *walSyncs) String() string { return "log syncs" }

func TestWALPreallocationKeepsFileSizeStableAcrossFsyncs(t *testing.T) {
	const commits = 1000
	mem := vfs.NewMem()
	syncs := &walSyncs{fs: mem}
	s := open(t, errorfs.Wrap(mem, syncs))
	commitMany(t, s, syncs, commits)
	if syncs.all < commits || syncs.grown > commits/100 {
		t.Errorf("%d of %d fsyncs found another size; want at least %d, of which one in a hundred at most", syncs.grown, syncs.all, commits)
	}
}

func TestWALIsWrittenWhenPreallocationFails(t *testing.T) {
	const commits = 100
	mem := vfs.NewMem()
	syncs := &walSyncs{fs: mem}
	full := errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileWriteAt {
			return syscall.ENOSPC
		}
		return syncs.MaybeError(op)
	})
	s := open(t, errorfs.Wrap(mem, full))
	commitMany(t, s, syncs, commits)
	if syncs.all < commits || syncs.grown < commits {
		t.Errorf("%d of %d fsyncs found another size, want %d", syncs.grown, syncs.all, commits)
	}
}

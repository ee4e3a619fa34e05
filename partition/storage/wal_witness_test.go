package storage_test

import (
	"bytes"
	"errors"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition/storage"
)

// crashDuringFlush returns a store that has a round of writes in each of two WALs, and the name of the older one. The
// newer one trims the logs, so that they would not show a hole. beforeCrash, if not nil, is called last.
func crashDuringFlush(t *testing.T, beforeCrash func(s *storage.Store, fs vfs.FS, olderWAL string)) (crashed *vfs.MemFS, olderWAL string) {
	mem := sixReplicas(t, 0)
	var holdsFlushes atomic.Bool
	release := make(chan struct{})
	s := openNoCleanup(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if holdsFlushes.Load() && op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			<-release
		}
		return nil
	})))
	defer closeStore(t, s)
	defer synctest.Wait()
	defer close(release)

	must(t, s.Flush()) // so that the manifest names the older WAL itself
	appendToAll(t, s, 0)
	olderWAL = newestFile(t, mem, "*.log")
	holdsFlushes.Store(true)
	go s.Flush()
	synctest.Wait()

	appendToAll(t, s, 1)
	commit(t, s, func(b *storage.Batch) {
		for slot := storage.Slot(1); slot <= fixtureReplicas; slot++ {
			b.Trim(slot, keysPerReplica)
		}
	})

	if beforeCrash != nil {
		beforeCrash(s, mem, olderWAL)
	}
	return cloneDir(t, mem), olderWAL
}

func expectRefusal(t *testing.T, fs vfs.FS, file string) {
	t.Helper()
	s, err := storage.Open(options(fs))
	if err == nil {
		defer closeStore(t, s)
		replicas, _ := s.Replicas(1)
		t.Fatalf("opened with %+v: %v", replicas[0].Position, readKey(s, 1, 1))
	}

	expectStoreCorrupt(t, err)
	if !strings.Contains(err.Error(), file) {
		t.Errorf("got %v, want the name %s", err, file)
	}
}

func TestOpenRejectsTruncatedOrMissingOlderWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, name := crashDuringFlush(t, nil)
		whole := bytes.Clone(fileBuffer(t, fs, name))

		for _, length := range []int{0, 32 << 10} {
			rewriteFile(t, fs, name, whole[:length])
			expectRefusal(t, fs, name)
		}
		must(t, fs.Remove(fs.PathJoin(dir, name)))
		expectRefusal(t, fs, name)

		rewriteFile(t, fs, name, whole)
		must(t, readKey(open(t, fs), 1, 1))
	})
}

// An operator may take a WAL for an old log file, and delete it to make room.
func TestOpenFailsAfterWALOfRunningStoreWasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, name := crashDuringFlush(t, func(s *storage.Store, fs vfs.FS, olderWAL string) {
			path := fs.PathJoin(dir, olderWAL)
			must(t, fs.Rename(path, "away"))
			go s.Flush() // begins a third WAL
			synctest.Wait()
			must(t, fs.Rename("away", path)) // for the store that is still to be closed
		})
		must(t, fs.Remove(fs.PathJoin(dir, name)))

		expectRefusal(t, fs, name)
	})
}

// closeWithFullDisk returns the name of the WAL, and the length that its witness has.
func closeWithFullDisk(t *testing.T, s *storage.Store, fs *vfs.MemFS) (name string, length int) {
	t.Helper()
	fs.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1 << 30})
	closeStore(t, s)

	name = newestFile(t, fs, "*.log")
	length, err := strconv.Atoi(strings.TrimPrefix(newestFile(t, fs, "synced."+name+".*"), "synced."+name+"."))
	must(t, err)
	return name, length
}

func TestWALIsVerifiedAfterStopWithoutRoomToFlush(t *testing.T) {
	fs := sixReplicas(t, 0)
	s := openNoCleanup(t, fs)
	appendToAll(t, s, 0)
	commit(t, s, func(b *storage.Batch) { b.Trim(1, 2) }) // a short last record
	name, length := closeWithFullDisk(t, s, fs)
	whole := bytes.Clone(fileBuffer(t, fs, name)[:length]) // a full disk has no room for zeros at the end

	const endMarker = 11 // bytes
	fileBuffer(t, fs, name)[length-endMarker-1] ^= 1
	expectRefusal(t, fs, name)
	must(t, fs.Remove(fs.PathJoin(dir, name)))
	expectRefusal(t, fs, name)

	rewriteFile(t, fs, name, whole)
	must(t, readKey(open(t, fs), 1, keysPerReplica))
}

// Pebble pads a block that has no room for another header, so what follows the last record varies.
func TestStoreReopensWhenWALEndsNearBlockBoundary(t *testing.T) {
	const block = 32 << 10
	var lengths []int
	for size := block - 250; size < block; size++ {
		fs := vfs.NewMem()
		s := openNoCleanup(t, fs)
		slot := create(t, s, 1, 7)
		must(t, s.Flush())
		commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "k", strings.Repeat("v", size)), 0) })
		_, length := closeWithFullDisk(t, s, fs)
		lengths = append(lengths, length)

		closeStore(t, openNoCleanup(t, fs))
	}

	if least, most := slices.Min(lengths), slices.Max(lengths); least >= block || most <= block {
		t.Errorf("the WALs had %d to %d bytes, which misses the end of a block", least, most)
	}
}

// If a manifest begins with a compaction, only its first record says which WALs are flushed.
func TestStoreOpensWithoutFlushedWALsAfterManifestRotation(t *testing.T) {
	fs := sixReplicas(t, 3)
	db, err := pebble.Open(dir, &pebble.Options{FS: fs, Logger: quietLogger{}, MaxManifestFileSize: 1})
	must(t, err)
	must(t, db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	must(t, db.Close())

	must(t, readKey(open(t, fs), 1, 1))
}

func TestSyncMarkerFileIsDeletedWithItsWAL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := sixReplicas(t, 3)
		closeStore(t, openNoCleanup(t, fs))

		names := listFiles(t, fs)
		for _, name := range names {
			file, isWitness := strings.CutPrefix(strings.TrimSuffix(name, filepath.Ext(name)), "synced.")
			if isWitness && strings.HasSuffix(file, ".log") && !slices.Contains(names, file) {
				t.Errorf("%s has outlived its WAL", name)
			}
		}
	})
}

// To a second process, the files of a running store may look damaged. It must not advise moving them.
func TestOpeningStoreInUseReportsLockRatherThanCorruption(t *testing.T) {
	fs := sixReplicas(t, 0)
	open(t, fs)
	rewriteFile(t, fs, "synced."+newestFile(t, fs, "*.log")+".1000000", nil)

	if _, err := storage.Open(options(fs)); !errors.Is(err, storage.ErrLocked) {
		t.Errorf("got %v, want %v", err, storage.ErrLocked)
	}
}

func TestOpenIgnoresFlushedWALsAndRemovesTheirWitnesses(t *testing.T) {
	for name, spoil := range map[string]func(t *testing.T, fs vfs.FS, name string){
		"empty":   func(t *testing.T, fs vfs.FS, name string) { rewriteFile(t, fs, name, nil) },
		"missing": func(t *testing.T, fs vfs.FS, name string) { must(t, fs.Remove(fs.PathJoin(dir, name))) },
	} {
		t.Run(name, func(t *testing.T) {
			fs := sixReplicas(t, 20)
			witnesses := slices.DeleteFunc(listFiles(t, fs), func(name string) bool { return !strings.HasPrefix(name, "synced.") })
			if len(witnesses) > 8 {
				t.Errorf("witnesses pile up: %v", witnesses)
			}

			for _, name := range listFiles(t, fs) {
				if strings.HasSuffix(name, ".log") {
					spoil(t, fs, name)
				}
			}
			must(t, readKey(open(t, fs), 1, 20*keysPerReplica))
		})
	}
}

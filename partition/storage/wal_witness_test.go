package storage_test

import (
	"bytes"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition/storage"
)

// crashDuringFlush returns a store that has a round of writes in each of two WALs, and the name of the older one. The
// newer one trims the logs, so that they would not show a hole.
func crashDuringFlush(t *testing.T) (crashed *vfs.MemFS, olderWAL string) {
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
	return cloneDir(t, mem), olderWAL
}

func TestShortWALBeforeAnotherIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs, name := crashDuringFlush(t)
		whole := bytes.Clone(fileBuffer(t, fs, name))

		for _, length := range []int{0, 32 << 10} {
			rewriteFile(t, fs, name, whole[:length])
			s, err := storage.Open(options(fs))
			if err == nil {
				replicas, _ := s.Replicas(1)
				t.Errorf("opened with %+v: %v", replicas[0].Position, readKey(s, 1, 1))
				closeStore(t, s)
			}
			expectAdvice(t, err)
		}

		rewriteFile(t, fs, name, whole)
		must(t, readKey(open(t, fs), 1, 1))
	})
}

func TestFlushedWALsAreNotNeededAndTheirWitnessesGo(t *testing.T) {
	fs := sixReplicas(t, 20)
	witnesses := slices.DeleteFunc(listFiles(t, fs), func(name string) bool { return !strings.HasPrefix(name, "synced.") })
	if len(witnesses) > 8 {
		t.Errorf("witnesses pile up: %v", witnesses)
	}

	for _, name := range listFiles(t, fs) {
		if strings.HasSuffix(name, ".log") {
			rewriteFile(t, fs, name, nil)
		}
	}
	must(t, readKey(open(t, fs), 1, 20*keysPerReplica))
}

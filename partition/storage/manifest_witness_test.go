package storage_test

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/tests/soak"
)

func rewriteFile(t *testing.T, fs vfs.FS, name string, content []byte) {
	t.Helper()
	file, err := fs.Create(fs.PathJoin(dir, name), vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = file.Write(content)
	must(t, err)
	must(t, file.Close())
}

func TestCorruptManifestIsRejectedBeforeAnythingIsDeleted(t *testing.T) {
	fs := sixReplicas(t, 2)
	files := len(listFiles(t, fs))
	name := newestFile(t, fs, "MANIFEST-*")
	whole := fileBuffer(t, fs, name)

	for at := range whole {
		flipped := bytes.Clone(whole)
		flipped[at] ^= 1 << (at % 8)
		for _, damaged := range [][]byte{flipped, whole[:at]} {
			rewriteFile(t, fs, name, damaged)
			_, err := storage.Open(options(fs))
			expectStoreCorrupt(t, err)
		}
	}
	if left := listFiles(t, fs); len(left) != files {
		t.Errorf("of %d files, these are left: %v", files, left)
	}

	rewriteFile(t, fs, name, slices.Concat(whole, []byte("a torn write")))
	must(t, readKey(open(t, fs), 1, 2*keysPerReplica))
}

// An older release does not know witness files, so it leaves an outdated witness in the directory.
func TestStoreOpensAfterDowngrade(t *testing.T) {
	fs := sixReplicas(t, 1)
	for range 4 {
		db, err := pebble.Open(dir, &pebble.Options{FS: fs, Logger: quietLogger{}})
		must(t, err)
		must(t, db.Close())
		closeStore(t, openNoCleanup(t, fs))
	}

	witnesses := slices.DeleteFunc(listFiles(t, fs), func(name string) bool { return !strings.HasPrefix(name, "synced.MANIFEST") })
	if len(witnesses) > 2 {
		t.Errorf("witnesses pile up: %v", witnesses)
	}
}

type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

func TestCleanStopLeavesNothingInTheWAL(t *testing.T) {
	fs := sixReplicas(t, 0)
	s := openNoCleanup(t, fs)
	appendToAll(t, s, 0)
	closeStore(t, s)

	rewriteFile(t, fs, newestFile(t, fs, "*.log"), nil)

	must(t, readKey(open(t, fs), 1, keysPerReplica))
}

// Power is lost before each write during startup, flushes, a repair, compactions and shutdown, and any part of the
// unsynced data may survive. The store must open, with each replica either complete or absent.
func TestStoreOpensAfterPowerLossDuringRepair(t *testing.T) {
	rng := rand.New(rand.NewPCG(soak.Seed(t), 0))
	losses := 0
	for losses < soak.Size(1, 2000) && !t.Failed() {
		synctest.Test(t, func(t *testing.T) {
			for _, fs := range powerLossesDuringRepair(t, rng) {
				losses++
				s := openNoCleanup(t, fs)
				replicas, err := s.Replicas(1)
				if err != nil || len(replicas) < fixtureReplicas-1 {
					t.Errorf("%d replicas, %v", len(replicas), err)
				}
				for _, r := range replicas {
					must(t, readKey(s, r.Slot, keysPerReplica))
				}
				closeStore(t, s)
			}
		})
	}
	t.Logf("%d power losses", losses)
}

func powerLossesDuringRepair(t *testing.T, rng *rand.Rand) (left []*vfs.MemFS) {
	damaged, mem := sixReplicas(t, 1), vfs.NewCrashableMem()
	flipBitIn(t, damaged, valueIn(3, 6))
	_, err := vfs.Clone(damaged, mem, dir, dir)
	must(t, err)
	mem = mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})

	var mu sync.Mutex
	s := openNoCleanup(t, errorfs.Wrap(storagetest.Cloneable(mem), errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			left = append(left, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng}))
		}
		return nil
	})))

	must(t, s.Scrub(unpaced))
	dropSlot(t, s, 3)
	repair(t, s)
	must(t, s.Reclaim(t.Context(), false))
	closeStore(t, s)
	return left
}

package storage_test

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/tests/soak"
)

// A node with 256 MiB gives its store 32 MiB. Startup may use another 32 MiB, which garbage collection overhead
// doubles.
func TestOpeningLargestManifestFitsMemoryOfSmallNode(t *testing.T) {
	const storeMemory = 32 << 20
	mem := sixReplicas(t, 1)
	meter := &heapMeterFS{FS: mem}
	o := options(meter)
	o.Memory = storeMemory
	limit := storage.ManifestLimit(o)
	ageManifest(t, mem, limit)

	before := liveHeapBytes()
	s, err := storage.Open(o)
	must(t, err)
	defer closeStore(t, s)

	held := meter.peak - before
	t.Logf("a start with a manifest of %d KiB holds %d KiB", limit>>10, held>>10)
	if held < limit || held > storeMemory {
		t.Errorf("want between the manifest's size and %d KiB", storeMemory>>10)
	}
	must(t, readKey(s, 1, keysPerReplica))
}

// heapMeterFS measures the heap whenever a manifest has been read to its end.
type heapMeterFS struct {
	vfs.FS
	peak int64
}

func (fs *heapMeterFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(name, o...)
	if err != nil || !strings.Contains(name, "MANIFEST-") {
		return file, err
	}
	return heapMeterFile{file, fs}, nil
}

type heapMeterFile struct {
	vfs.File
	fs *heapMeterFS
}

func (f heapMeterFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	if err == io.EOF {
		f.fs.peak = max(f.fs.peak, liveHeapBytes())
	}
	return n, err
}

func liveHeapBytes() int64 {
	runtime.GC()
	runtime.GC() // a sync.Pool keeps its content for one collection
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// ageManifest lengthens the manifest of a stopped store to a size, with tables that come and go.
func ageManifest(t *testing.T, fs *vfs.MemFS, size int64) {
	name := newestFile(t, fs, "MANIFEST-*")
	var aged bytes.Buffer
	out := record.NewWriter(&aged)
	write := func(edit []byte) {
		_, err := out.WriteRecord(edit)
		must(t, err)
	}

	in := record.NewReader(bytes.NewReader(fileBuffer(t, fs, name)), 0)
	for r, err := in.Next(); err != io.EOF; r, err = in.Next() {
		must(t, err)
		edit, err := io.ReadAll(r)
		must(t, err)
		write(edit)
	}

	for table := uint64(1000); out.Size() < size; table++ {
		added, deleted := editsOfTable(table)
		write(added)
		write(deleted)
	}
	must(t, out.Close())
	rewriteFile(t, fs, name, aged.Bytes())
}

// editsOfTable returns the manifest's records that add and delete a table. Its keys are as short as a store's can be, so
// that most tables fit into a manifest.
func editsOfTable(table uint64) (added, deleted []byte) {
	const tagNewTable, tagDeletedTable, level, tableBytes, sequence = 100, 6, 0, 1000, 10
	const keyPrefixBytes = 9
	key := binary.LittleEndian.AppendUint64(make([]byte, keyPrefixBytes), sequence<<8|uint64(pebble.InternalKeyKindSet))

	added = appendUvarints(nil, tagNewTable, level, table, tableBytes)
	for range 2 { // the smallest key, and the largest
		added = append(appendUvarints(added, uint64(len(key))), key...)
	}
	return appendUvarints(added, sequence, sequence), appendUvarints(nil, tagDeletedTable, level, table)
}

func appendUvarints(buf []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		buf = binary.AppendUvarint(buf, n)
	}
	return buf
}

// rotatingStore is a store of one replica that begins a new manifest as often as Pebble allows.
type rotatingStore struct {
	*storage.Store
	t     *testing.T
	files vfs.FS // without injected faults
	slot  storage.Slot
	keys  atomic.Int64 // that are committed
}

// openRotating opens a rotatingStore. It calls before ahead of each operation on a file.
func openRotating(t *testing.T, mem *vfs.MemFS, before func(errorfs.Op)) *rotatingStore {
	o := options(errorfs.Wrap(storagetest.ShortWALs(storagetest.Cloneable(mem)), errorfs.InjectorFunc(func(op errorfs.Op) error {
		before(op)
		return nil
	})))
	o.ManifestBytes = 1
	s, err := storage.Open(o)
	must(t, err)
	t.Cleanup(func() { closeStore(t, s) })
	return &rotatingStore{Store: s, t: t, files: mem, slot: create(t, s, 1, 0)}
}

// rotate writes and flushes keys until there is a new manifest, and the obsolete files are gone.
func (s *rotatingStore) rotate() {
	const maxFlushes = 100
	old := newestFile(s.t, s.files, "MANIFEST-*")
	for range maxFlushes {
		seq := int(s.keys.Load()) + 1
		commit(s.t, s.Store, func(b *storage.Batch) {
			b.Append(s.slot, put(1, partition.Seq(seq), keyIn(s.slot, seq), valueIn(s.slot, seq)), 0)
		})
		s.keys.Add(1)

		must(s.t, s.Flush())
		synctest.Wait()
		if newestFile(s.t, s.files, "MANIFEST-*") != old {
			return
		}
	}
	s.t.Fatalf("%s is still in use after %d flushes", old, maxFlushes)
}

func expectNoAlarm(t *testing.T, s *storage.Store) {
	t.Helper()
	if d := s.Corruption(); d != (storage.Corruption{}) {
		t.Errorf("got %+v, want no damage", d)
	}
}

// Power is lost before each change of the disk, and none, some or all of what was not synced survives.
func TestStoreIsIntactAfterCrashDuringManifestRotation(t *testing.T) {
	type crash struct {
		files *vfs.MemFS
		keys  int // that were committed before it
	}
	rng := rand.New(rand.NewPCG(soak.Seed(t), 0))

	synctest.Test(t, func(t *testing.T) {
		var (
			mu      sync.Mutex
			running *rotatingStore // nil while there are no crashes
			crashes []crash
		)
		mem := crashableFS(t)
		s := openRotating(t, mem, func(op errorfs.Op) {
			mu.Lock()
			defer mu.Unlock()
			if running == nil || op.Kind.ReadOrWrite() != errorfs.OpIsWrite {
				return
			}

			keys := int(running.keys.Load())
			for _, percent := range []int{0, rng.IntN(100), 100} {
				crashes = append(crashes, crash{mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}), keys})
			}
		})
		crashIn := func(s *rotatingStore) {
			mu.Lock()
			defer mu.Unlock()
			running = s
		}

		s.rotate() // so that the next rotation has a manifest and a witness to delete
		crashIn(s)
		for range soak.Size(1, 8) {
			s.rotate()
		}
		crashIn(nil)

		t.Logf("%d crashes", len(crashes))
		for _, c := range crashes {
			restarted := openNoCleanup(t, storagetest.ShortWALs(c.files))
			for seq := 1; seq <= c.keys; seq++ {
				must(t, readKey(restarted, s.slot, seq))
			}
			must(t, restarted.Scrub(unpaced))
			expectNoAlarm(t, restarted)
			closeStore(t, restarted)
		}
	})
}

func TestScrubToleratesConcurrentManifestRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s *rotatingStore
		var path string // of the manifest that the scrub has tried to open
		s = openRotating(t, crashableFS(t), func(op errorfs.Op) {
			if op.Kind == errorfs.OpOpen && strings.Contains(op.Path, "MANIFEST-") {
				path = op.Path
				s.rotate()
				s.rotate() // Pebble keeps one former manifest
			}
		})

		must(t, s.Scrub(unpaced))

		expectNoAlarm(t, s.Store)
		if _, err := s.files.Stat(path); path == "" || err == nil {
			t.Errorf("the scrub has opened %q, want a manifest that is gone", path)
		}
	})
}

func TestRotationClearsManifestCorruptionReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := crashableFS(t)
		s := openRotating(t, mem, func(errorfs.Op) {})
		fileBuffer(t, mem, newestFile(t, mem, "MANIFEST-*"))[20] ^= 1
		must(t, s.Scrub(unpaced))
		expectStoreCorrupt(t, s.Corruption().Err)

		s.rotate()

		must(t, s.Corruption().Err)
		must(t, readKey(open(t, mem.CrashClone(vfs.CrashCloneCfg{})), s.slot, 1))
	})
}

// Pebble deletes an obsolete WAL, and so its witness, in the background. A listing of the directory is not atomic, and
// may then have the witness without the WAL.
func TestRotationToleratesConcurrentWitnessRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const witness = "synced.000000.log.100"
		mem := crashableFS(t)
		s := openRotating(t, mem, func(op errorfs.Op) {
			if op.Kind == errorfs.OpRemove && strings.HasSuffix(op.Path, witness) {
				must(t, mem.Remove(op.Path))
			}
		})
		rewriteFile(t, mem, witness, nil)

		s.rotate()

		if slices.Contains(listFiles(t, mem), witness) {
			t.Errorf("%s is still there", witness)
		}
	})
}

package storage_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
)

// keyBytes is the length of an nthKey with a two-byte prefix.
const keyBytes = 10

func nthKey(prefix string, i int) []byte { return fmt.Appendf(nil, "%s%08d", prefix, i) }

// load writes the keys of a prefix from 0 to n-1, spread over the slots. Their values do not compress.
func load(t testing.TB, s *storage.Store, slots []storage.Slot, prefix string, n, size int) {
	t.Helper()
	random := rand.NewChaCha8([32]byte{})
	inBatches(t, s, n, func(b *storage.Batch, i int) {
		value := make([]byte, size)
		random.Read(value)
		b.Put(slots[i%len(slots)], partition.KeyState{Key: nthKey(prefix, i), Found: true, Timestamp: 1, Value: value})
	})
}

// unload deletes the first n keys that load has written.
func unload(t testing.TB, s *storage.Store, slots []storage.Slot, prefix string, n int) {
	t.Helper()
	inBatches(t, s, n, func(b *storage.Batch, i int) { b.Put(slots[i%len(slots)], partition.KeyState{Key: nthKey(prefix, i)}) })
}

func inBatches(t testing.TB, s *storage.Store, n int, add func(b *storage.Batch, i int)) {
	t.Helper()
	b := s.NewBatch()
	for i := range n {
		if add(b, i); b.Size() > 256<<10 || i == n-1 {
			if err := b.Commit(); err != nil {
				t.Fatal(err)
			}
			b.Reset()
		}
	}
}

func createSlots(t testing.TB, s *storage.Store, n int) (slots []storage.Slot) {
	t.Helper()
	for p := range n {
		slots = append(slots, create(t, s, 1, partition.ID(p)))
	}
	return slots
}

// measuredStore is a store of eight replicas whose I/O is counted.
type measuredStore struct {
	*storage.Store
	t       *testing.T
	fs      *storagetest.CountingFS
	options storage.Options
	slots   []storage.Slot
}

func newMeasured(t *testing.T) *measuredStore {
	m := &measuredStore{t: t, fs: &storagetest.CountingFS{FS: vfs.NewMem()}}
	m.options = options(m.fs)
	m.open()
	t.Cleanup(func() { closeStore(t, m.Store) })
	m.slots = createSlots(t, m.Store, 8)
	return m
}

func (m *measuredStore) open() {
	var err error
	if m.Store, err = storage.Open(m.options); err != nil {
		m.t.Fatal(err)
	}
}

func (m *measuredStore) restart() {
	closeStore(m.t, m.Store)
	m.open()
}

func (m *measuredStore) load(prefix string, n, size int) {
	load(m.t, m.Store, m.slots, prefix, n, size)
}

func (m *measuredStore) unload(prefix string, n int) { unload(m.t, m.Store, m.slots, prefix, n) }

func (m *measuredStore) reclaim(lowSpace bool) {
	if err := m.Reclaim(m.t.Context(), lowSpace); err != nil {
		m.t.Fatal(err)
	}
}

// settle compacts everything into the last level, as on a node that has run for a long time.
func (m *measuredStore) settle() {
	m.reclaim(true)
	m.restart()
}

// reclaimTo calls Reclaim until the tables take at most limit bytes. It has to poll, because Pebble estimates range
// deletes and removes files in the background.
func (m *measuredStore) reclaimTo(limit int64) {
	m.t.Helper()
	var size int64
	for range 500 {
		m.reclaim(false)
		var err error
		if size, err = m.fs.TableBytes(dir); err == nil && size <= limit {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	m.t.Errorf("the tables take %d bytes, want at most %d", size, limit)
}

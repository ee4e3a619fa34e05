package host

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
)

// sessionSet describes a store filled with sessions that have random names. The store is written directly as sstables,
// in the format of storage/doc.go, which is much faster than ordinary writes and compactions.
type sessionSet struct {
	sessions, partitions int
	firstExpiry          time.Time
	ttl                  time.Duration // the expiries are spread evenly over this time
}

const sessionBytes = 100

// The kinds of the store's keys.
const (
	storedData       = 4
	storedLargeGroup = 5
	storedExpiry     = 6
	storedIndexEntry = 16
)

func storedKey(slot int, kind byte, rest ...byte) []byte {
	key := binary.BigEndian.AppendUint64(make([]byte, 0, 64), uint64(slot))
	return append(append(key, kind), rest...)
}

// key returns the name of a session. The names ascend with i.
func (s sessionSet) key(i int) []byte {
	var name [16]byte
	binary.BigEndian.PutUint64(name[:], math.MaxUint64/uint64(s.sessions)*uint64(i))
	binary.BigEndian.PutUint64(name[8:], rand.NewPCG(uint64(i), 1).Uint64())
	return hex.AppendEncode(append(make([]byte, 0, 48), "ses/"...), name[:])
}

func (s sessionSet) expiresAt(i int) uint64 {
	return uint64(s.firstExpiry.UnixMicro()) + rand.NewPCG(uint64(i), 2).Uint64()%uint64(s.ttl.Microseconds())
}

func (s sessionSet) record(i int) []byte {
	const stamp, expiresFlag = 1, 2
	record := binary.BigEndian.AppendUint64(make([]byte, 4, 160), stamp)
	record = binary.BigEndian.AppendUint64(append(record, expiresFlag), s.expiresAt(i))

	size := len(record) + sessionBytes
	for random := rand.NewPCG(uint64(i), 3); len(record) < size; {
		record = binary.BigEndian.AppendUint32(record, uint32(random.Uint64()))
	}
	record[size-1] = 0 // the value has no fields
	binary.BigEndian.PutUint32(record, crc32.Checksum(record[4:], crc32.MakeTable(crc32.Castagnoli)))
	return record
}

// build writes the store, and returns its size.
func (s sessionSet) build(t *testing.T, fs vfs.FS, dir string) (size int64) {
	members := make([][]int, s.partitions)
	for i := range s.sessions {
		p := partition.Of(s.key(i), s.partitions)
		members[p] = append(members[p], i)
	}

	empty := s.emptyStore(t)
	defer empty.Close()
	catalog, err := empty.NewIter(nil)
	succeed(t, err)
	defer catalog.Close()
	catalog.First()

	return ingest(t, fs, dir, func(set func(key, value []byte)) {
		for p, sessions := range members {
			slot := p + 1
			for ; catalog.Valid() && bytes.Compare(catalog.Key(), storedKey(slot, storedData)) < 0; catalog.Next() {
				set(catalog.Key(), catalog.Value())
			}
			for _, i := range sessions {
				set(storedKey(slot, storedData, s.key(i)...), s.record(i))
			}

			slices.SortFunc(sessions, func(i, j int) int { return cmp.Or(cmp.Compare(s.expiresAt(i), s.expiresAt(j)), i-j) })
			for _, i := range sessions {
				set(append(binary.BigEndian.AppendUint64(storedKey(slot, storedExpiry), s.expiresAt(i)), s.key(i)...), nil)
			}
		}

		for i := range s.sessions {
			key := s.key(i)
			slot := uint64(partition.Of(key, s.partitions)) + 1
			set(storedKey(s.partitions+1, storedIndexEntry, key...), binary.AppendUvarint(nil, 2*slot+1))
		}
	})
}

// emptyStore returns the database of a store that has an empty replica of each partition, and a key index in the next
// slot.
func (s sessionSet) emptyStore(t *testing.T) *pebble.DB {
	fs := vfs.NewMem()
	store, err := storage.Open(storage.Options{Dir: "data", FS: fs, Logger: slog.New(slog.DiscardHandler)})
	succeed(t, err)
	for p := range s.partitions {
		_, err := store.Create(1, partition.ID(p))
		succeed(t, err)
	}

	succeed(t, store.CreateIndex(1))
	for store.Index().NeedsUpkeep() {
		_, _, _, err := store.AdvanceIndex(1 << 20)
		succeed(t, err)
	}
	succeed(t, store.Close())
	return openPebble(t, fs, "data")
}

// ingest adds entries to a closed store, and returns the store's size. fill must call set in ascending key order.
func ingest(t *testing.T, fs vfs.FS, dir string, fill func(set func(key, value []byte))) (size int64) {
	const entriesPerTable = 500_000
	db := openPebble(t, fs, dir)
	defer db.Close()

	var paths []string
	var table *sstable.Writer
	entries := 0
	fill(func(key, value []byte) {
		if entries%entriesPerTable == 0 {
			if table != nil {
				succeed(t, table.Close())
			}
			path := fs.PathJoin(dir, fmt.Sprint("ingest-", entries))
			file, err := fs.Create(path, vfs.WriteCategoryUnspecified)
			succeed(t, err)
			paths = append(paths, path)
			table = sstable.NewWriter(objstorageprovider.NewFileWritable(file), sstable.WriterOptions{TableFormat: db.TableFormat()})
		}
		succeed(t, table.Set(key, value))
		entries++
	})

	succeed(t, table.Close())
	succeed(t, db.Ingest(t.Context(), paths))
	return db.Metrics().Total().TablesSize
}

func openPebble(t *testing.T, fs vfs.FS, dir string) *pebble.DB {
	db, err := pebble.Open(dir, &pebble.Options{
		FS: fs, FormatMajorVersion: pebble.FormatValueSeparation, DisableAutomaticCompactions: true,
		Logger: storagetest.QuietLogger{Logger: pebble.DefaultLogger},
	})
	succeed(t, err)
	return db
}

func succeed(t *testing.T, err error) {
	if err != nil {
		t.Helper()
		t.Fatal(err)
	}
}

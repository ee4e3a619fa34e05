package storage_test

import (
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// The deleted keys are few, and have nine tenths of the bytes.
func TestSpaceIsReclaimedWhenFewKeysHoldMostGarbage(t *testing.T) {
	const small, smallBytes, deleted = 20_000, 20, 12 << 20
	for _, c := range []struct {
		name    string
		size    int
		restart bool
		free    func(m *measuredStore, n, size int)
	}{
		{"large values", 1 << 20, false, func(m *measuredStore, n, _ int) { m.unload("b/", n) }},
		{"large values and a restart", 1 << 20, true, func(m *measuredStore, n, _ int) { m.unload("b/", n) }},
		{"medium values", 30_000, true, func(m *measuredStore, n, _ int) { m.unload("b/", n) }},
		{"values in their records", 4000, true, func(m *measuredStore, n, _ int) { m.unload("b/", n) }},
		{"large values become small", 1 << 20, false, func(m *measuredStore, n, _ int) { m.load("b/", n, 1) }},
		{"medium values become small", 30_000, false, func(m *measuredStore, n, _ int) { m.load("b/", n, 1) }},
		{"overwritten, then deleted", 1 << 20, false, func(m *measuredStore, n, size int) {
			m.load("b/", n, size)
			m.unload("b/", n)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newMeasured(t)
			m.load("a/", small, smallBytes)
			m.load("b/", deleted/c.size, c.size)
			m.settle()

			if c.free(m, deleted/c.size, c.size); c.restart {
				m.restart()
			}
			m.reclaimTo(2 * small * (keyBytes + smallBytes))
		})
	}
}

func TestReclaimFreesDroppedReplicas(t *testing.T) {
	for _, restart := range []bool{false, true} {
		m := newMeasured(t)
		m.load("a/", 8000, 1000)
		m.settle()
		commit(t, m.Store, func(b *storage.Batch) {
			for p, slot := range m.slots {
				if p != 3 {
					b.Drop(1, partition.ID(p), slot)
				}
			}
		})
		if restart {
			m.restart()
		}
		m.reclaimTo(1_200_000)
	}
}

func TestReclaimFreesTrimmedLog(t *testing.T) {
	const entries = 100_000
	m := newMeasured(t)
	inBatches(t, m.Store, entries, func(b *storage.Batch, i int) { b.Append(m.slots[0], put(1, partition.Seq(i+1), "hits", "1"), 0) })
	m.settle()
	commit(t, m.Store, func(b *storage.Batch) { b.Trim(m.slots[0], entries-100) })
	m.reclaimTo(20_000)
}

// A compaction keeps the data that an open view can see, so it would have to be repeated later.
func TestReclaimWaitsForOpenView(t *testing.T) {
	m := newMeasured(t)
	m.load("a/", 20_000, 20)
	m.load("b/", 12, 1<<20)
	m.settle()
	v := m.View(m.slots[0])
	m.unload("b/", 12)
	m.reclaim(false)
	v.Close()
	m.reclaimTo(1_200_000)
}

func TestReclaimDoesNotRewriteLargeValuesForSmallWrites(t *testing.T) {
	m := newMeasured(t)
	m.load("b/", 24, 1<<20)
	m.settle()
	m.fs.BytesWritten.Store(0)
	m.load("a/", 3000, 20)
	m.reclaim(false)
	m.unload("a/", 1000)
	m.reclaim(false)
	m.restart()
	m.reclaim(false)
	if written := m.fs.BytesWritten.Load(); written > 1<<20 {
		t.Errorf("4,000 small writes have made the store write %d bytes", written)
	}
}

// The deletes free few bytes, but every scan would step over them.
func TestReclaimCompactsMassDelete(t *testing.T) {
	const jobs = 20_000
	m := newMeasured(t)
	m.load("b/", 8, 1<<20)
	m.load("j/", jobs, 20)
	m.reclaim(false)
	m.unload("j/", jobs-8)
	m.reclaim(false)
	if walked, err := m.Walked(m.slots[0]); err != nil || walked > 10 {
		t.Errorf("a scan of 2 keys steps over %d entries: %v", walked, err)
	}
}

// onCreate calls a function whenever a compaction creates a table.
type onCreate struct {
	vfs.FS
	call func()
}

func (f onCreate) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if c == "pebble-compaction" {
		f.call()
	}
	return f.FS.Create(name, c)
}

// 30 % of the disk is free. Client writes are rejected once the free space falls below the reserve, an eighth of the
// disk.
func TestCompactionUsesNoReservedSpaceOnDisk70PercentFull(t *testing.T) {
	const disk, values, size = 128 << 20, 90, 1 << 20
	const available = disk - values*size - disk/8
	m := newMeasured(t)
	m.fs.FS.(*vfs.MemFS).TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: disk, AvailBytes: disk - values*size})
	m.restart()
	m.load("b/", values, size)
	m.settle()
	var store atomic.Pointer[storage.Store]
	var peak atomic.Int64
	m.options.FS = onCreate{m.fs, func() {
		if s := store.Load(); s != nil {
			peak.Store(max(peak.Load(), s.Compacting()))
		}
	}}
	m.restart()
	store.Store(m.Store)
	defer store.Store(nil)
	m.unload("b/", values/3)
	m.reclaimTo(values * size * 3 / 4)
	if peak.Load() == 0 || peak.Load() > available {
		t.Errorf("compactions took %d bytes at once, want at most %d", peak.Load(), available)
	}
}

// Pebble's own compactions do not wait for a view, and take both versions of a key to the last level.
func TestSpacePinnedByViewIsReclaimedAfterViewCloses(t *testing.T) {
	const keys, size = 4000, 1000
	for _, restart := range []bool{false, true} {
		m := newMeasured(t)
		m.load("a/", keys, size)
		m.settle()
		view := m.View(m.slots[0])
		m.load("a/", keys, size)
		must(t, m.CompactAll(t.Context()))

		must(t, view.Close())
		if restart {
			m.restart()
		}

		m.reclaimTo(keys * size * 12 / 10)
	}
}

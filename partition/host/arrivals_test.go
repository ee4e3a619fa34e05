package host

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

// slowCompactions is a disk on which each write of a compaction takes delay. It says that it is small, so that
// the memtables are.
type slowCompactions struct {
	vfs.FS
	delay atomic.Int64
}

func (d *slowCompactions) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 100 << 20, AvailBytes: 1 << 30}, nil
}

func (d *slowCompactions) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, c)
	if c == "pebble-compaction" {
		f = slowFile{f, d}
	}
	return f, err
}

type slowFile struct {
	vfs.File
	disk *slowCompactions
}

func (f slowFile) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(f.disk.delay.Load()))
	return f.File.Write(p)
}

func TestLongAWriteStallIsNoDiskThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &slowCompactions{FS: vfs.NewMem()}
		h, closeAll := openOn(t, d, func(c *Config) { c.Timeout = time.Hour })
		defer closeAll()
		d.delay.Store(int64(200 * time.Millisecond))
		defer d.delay.Store(0)
		random, debt := rand.NewChaCha8([32]byte{}), 0.0
		for i := range 2000 {
			op := partition.Op{Kind: partition.OpPut, Key: []byte{byte(i), 1}, Value: make([]byte, 50_000)}
			random.Read(op.Value)
			began := time.Now()
			if _, _, err := h.Write(context.Background(), op); err != nil {
				t.Fatal(err)
			}
			if time.Since(began) > hangTicks*tickEvery {
				if debt < tolerableDebt {
					t.Errorf("before the stall the debt was only %.2f", debt)
				}
				return
			}
			debt = h.cfg.Store.CompactionDebt()
		}
		t.Error("no write has stalled for long")
	})
}

func TestLongASnapshotSlowsDownWhileItsReceiverIsBehindWithCompactions(t *testing.T) {
	const size = 3 << 20
	var took [2]time.Duration
	for debt := range took {
		synctest.Test(t, func(t *testing.T) {
			w := largePartition(t, size, vfs.NewMem, nil)
			defer w.close()
			w.node(4).arrivals.debt = func() float64 { return float64(debt) }
			before, began := w.transferred(1), time.Now()
			w.shared.place(spread(1, 2, 4))
			w.waitUntilPlaced(time.Minute)
			took[debt] = time.Since(began)
			w.waitUntilEqual(1, 2, 4)
			if got := w.transferred(1) - before; got > size*11/10 {
				t.Errorf("debt %d: %d bytes were read for a partition of %d", debt, got, size)
			}
		})
	}
	if took[0] >= maxChunkWait || took[1] < 2*maxChunkWait {
		t.Errorf("in simulated time it took %v without debt, and %v with the highest", took[0], took[1])
	}
}

package host

import (
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
)

// disk is a file system with slow syncs, which may fail.
type disk struct {
	vfs.FS
	delay  atomic.Int64 // duration of each sync, in nanoseconds
	broken atomic.Bool  // syncs fail
}

func newDisk(delay time.Duration) *disk {
	d := &disk{FS: vfs.NewMem()}
	d.delay.Store(int64(delay))
	return d
}

func (d *disk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.Create(name, c)
	return diskFile{f, d}, err
}

func (d *disk) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := d.FS.ReuseForWrite(old, name, c)
	return diskFile{f, d}, err
}

type diskFile struct {
	vfs.File
	disk *disk
}

var errBroken = errors.New("input/output error")

func (f diskFile) wait() error {
	time.Sleep(time.Duration(f.disk.delay.Load()))
	if f.disk.broken.Load() {
		return errBroken
	}
	return nil
}

func (f diskFile) Sync() error { return errors.Join(f.File.Sync(), f.wait()) }

func (f diskFile) SyncData() error { return errors.Join(f.File.SyncData(), f.wait()) }

func (f diskFile) SyncTo(n int64) (bool, error) {
	full, err := f.File.SyncTo(n)
	return full, errors.Join(err, f.wait())
}

// slowCompactions is a disk on which each write of a compaction takes delay. It reports a small size, so that the
// memtables are small.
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

type meteredDisk struct{ storagetest.CountingFS }

// cost returns how many bytes f reads.
func (d *meteredDisk) cost(f func()) int {
	synctest.Wait() // let compactions finish
	before := d.BytesRead.Load()
	f()
	return int(d.BytesRead.Load() - before)
}

// meteredNode starts a standalone node whose block cache is much smaller than its data.
func meteredNode(t *testing.T, partitions int) (*world, *meteredDisk) {
	disk := &meteredDisk{storagetest.CountingFS{FS: vfs.NewMem()}}
	w := &world{t: t, shared: newSharedMap(shape{partitions: partitions, replicas: 1, nodes: 1}), net: newNetwork(7), nodes: make(map[id]*node)}
	w.edit = func(c *Config) {
		err := c.Store.Close()
		if err == nil {
			c.Store, err = storage.Open(storage.Options{Dir: "data", FS: disk, Memory: 3 << 20, Logger: slog.New(slog.DiscardHandler)})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	w.start(1, nil, 1)
	return w, disk
}

// randomBytes returns bytes that do not compress.
func randomBytes(seed, size int) []byte {
	b := make([]byte, size)
	rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16)}).Read(b)
	return b
}

package simulation

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"pipelinedht/partition/storage/storagetest"
)

// ampleFreeBytes is enough free space, in bytes on a 100 GiB disk, for client writes and new replicas.
const ampleFreeBytes = 50 << 30

// device holds the latency and the fault state of a machine's disk. It persists across node restarts.
type device struct {
	// The latency of each data fsync and each sstable read, in nanoseconds.
	syncTime, readTime atomic.Int64
	burstTime          atomic.Int64 // minimum fsync latency during a latency spike; otherwise 0
	stalled            atomic.Pointer[diskStall]
	corruption         atomic.Pointer[corruption] // nil if no file is corrupt
	freeBytes          atomic.Uint64              // 0 means that free space is not reported
	survivors          vfs.CrashCloneCfg          // how much unsynced data survives a crash
}

type diskStall struct {
	scope stallScope
	over  chan struct{}
}

// stallScope says which fsyncs hang.
type stallScope string

const (
	wholeDisk stallScope = "disk"
	raftFile  stallScope = "Raft's file"
)

// stall makes fsyncs hang until resume is called.
func (d *device) stall(scope stallScope) (resume func()) {
	s := &diskStall{scope, make(chan struct{})}
	d.stalled.Store(s)
	return func() {
		d.stalled.Store(nil)
		close(s.over)
	}
}

// disk holds a node's files on a device. A kill replaces it with a new disk that has the surviving data.
type disk struct {
	*device
	files      *vfs.MemFS
	wals       sync.Map // set of open *walFile
	powered    context.Context
	cutPower   func() // fails all pending and future writes
	beforeSync func() // hook that runs before each durable operation; may be nil
}

var errKilled = errors.New("killed")

func newDisk(files *vfs.MemFS) *disk {
	powered, cancel := context.WithCancelCause(context.Background())
	return &disk{device: new(device), files: files, powered: powered, cutPower: func() { cancel(errKilled) }}
}

// fsync blocks for the duration of one fsync, including any stall.
func (d *disk) fsync(isRaft bool) error {
	if s := d.stalled.Load(); s != nil && (s.scope == wholeDisk || isRaft) {
		select {
		case <-s.over:
		case <-d.powered.Done():
		}
	}

	if took := max(d.syncTime.Load(), d.burstTime.Load()); took > 0 {
		select {
		case <-time.After(time.Duration(took)):
		case <-d.powered.Done():
		}
	}
	return context.Cause(d.powered)
}

// commitRaft implements Config.WrapRaftCommit. bbolt syncs twice per commit: the data pages, then the meta page.
func (d *disk) commitRaft(commit func() error) error {
	if err := d.fsync(true); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	return d.fsync(true)
}

// syncWALs implements Config.AwaitSync. It waits for the disk's fsync latency, and then completes the pending fsyncs of
// all open WALs.
func (d *disk) syncWALs() error {
	if err := d.fsync(false); err != nil {
		return err
	}
	for wal := range d.wals.Range {
		wal.(*walFile).finishSync()
	}
	return nil
}

// survivingFiles returns what is left of the store after cutPower.
func (d *disk) survivingFiles() *vfs.MemFS {
	for wal := range d.wals.Range {
		wal.(*walFile).tear(d.survivors.UnsyncedDataPercent)
		wal.(*walFile).finalize()
	}
	return d.files.CrashClone(d.survivors)
}

func (d *disk) fs() vfs.FS {
	files := storagetest.ShortWALs(storagetest.Cloneable(d.files))
	return errorfs.Wrap(slowFS{corruptFS{files, d.device}, d}, errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch op.Kind {
		case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo, errorfs.OpRename, errorfs.OpCreate, errorfs.OpRemove:
			if d.beforeSync != nil {
				d.beforeSync()
			}
		}
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return context.Cause(d.powered)
		}
		return nil
	}))
}

// slowFS adds the device's latency to file operations. Package errorfs cannot do this, because it misses recycled WALs.
type slowFS struct {
	vfs.FS
	disk *disk
}

func (s slowFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, c)
	return s.wrap(f, strings.HasSuffix(name, ".log")), err
}

func (s slowFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(old, name, c)
	return s.wrap(f, true), err
}

func (s slowFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, o...)
	return s.wrap(f, false), err
}

func (s slowFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	if free := s.disk.freeBytes.Load(); free > 0 {
		return vfs.DiskUsage{AvailBytes: free, TotalBytes: 100 << 30}, nil
	}
	return s.FS.GetDiskUsage(path)
}

func (s slowFS) wrap(f vfs.File, writesWAL bool) vfs.File {
	if f == nil {
		return nil
	}
	if !writesWAL {
		return slowFile{f, s.disk}
	}

	wal := &walFile{File: f, disk: s.disk}
	s.disk.wals.Store(wal, true)
	return wal
}

type slowFile struct {
	vfs.File
	disk *disk
}

func (f slowFile) SyncData() error {
	if err := f.disk.fsync(false); err != nil {
		return err
	}
	return f.File.SyncData()
}

func (f slowFile) ReadAt(p []byte, off int64) (int, error) {
	time.Sleep(time.Duration(f.disk.readTime.Load()))
	return f.File.ReadAt(p, off)
}

// walFile is a WAL open for writing. Its fsyncs return immediately, and take effect in disk.syncWALs.
//
// MemFS copies the whole file on each sync, which would use all the CPU under load. So only durable bytes are written
// to File, and File is synced only on Close or when the node is killed. In memory, neither writes nor syncs can fail.
type walFile struct {
	vfs.File
	disk *disk

	mu      sync.Mutex
	pending bytes.Buffer // bytes that are not yet durable
	syncing int          // number of pending bytes covered by a requested fsync
	settled bool
}

func (f *walFile) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.pending.Write(p)
}

func (f *walFile) Sync() error { return f.SyncData() }

func (f *walFile) SyncData() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.syncing = f.pending.Len()
	return nil
}

func (f *walFile) finishSync() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.settled {
		f.File.Write(f.pending.Next(f.syncing))
		f.syncing = 0
	}
}

// tear simulates a torn write by persisting the given percentage of the pending bytes.
func (f *walFile) tear(percent int) {
	f.mu.Lock()
	f.syncing = f.pending.Len() * percent / 100
	f.mu.Unlock()
	f.finishSync()
}

// finalize syncs the underlying file. Later writes never reach it.
func (f *walFile) finalize() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.settled {
		f.File.Sync()
		f.settled = true
		f.disk.wals.Delete(f)
	}
}

func (f *walFile) Close() error {
	f.finishSync()
	f.finalize()
	return f.File.Close()
}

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

// roomyDisk is free space on a disk of 100 GiB that is enough for clients and for new replicas.
const roomyDisk = 50 << 30

// device is the speed and the state of a machine's disk. It outlives the node's restarts.
type device struct {
	// The time that each fsync of data, and each read of a table, takes.
	syncTime, readTime atomic.Int64
	burstTime          atomic.Int64 // the least that an fsync takes during a burst; else 0
	stalled            atomic.Pointer[diskStall]
	flaw               atomic.Pointer[flaw] // nil if all files are whole
	freeBytes          atomic.Uint64        // 0: the file system does not tell
	survivors          vfs.CrashCloneCfg    // what a crash leaves of the unsynced bytes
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

// disk is a node's files on a device, up to the next kill. What was synced survives that.
type disk struct {
	*device
	files      *vfs.MemFS
	wals       sync.Map // its keys are the open *walFile
	powered    context.Context
	cutPower   func() // fails all writes, those that are waiting too
	beforeSync func() // machines.beforeSync
}

var errKilled = errors.New("killed")

func newDisk(files *vfs.MemFS) *disk {
	powered, cancel := context.WithCancelCause(context.Background())
	return &disk{device: new(device), files: files, powered: powered, cutPower: func() { cancel(errKilled) }}
}

// fsync takes the time of one fsync.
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

// commitRaft is Config.WrapRaftCommit. bbolt syncs a transaction's pages, and then the page that makes them count.
func (d *disk) commitRaft(commit func() error) error {
	if err := d.fsync(true); err != nil {
		return err
	}
	if err := commit(); err != nil {
		return err
	}
	return d.fsync(true)
}

// syncWALs is Config.AwaitSync.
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
		wal.(*walFile).settle()
	}
	return d.files.CrashClone(d.survivors)
}

func (d *disk) fs() vfs.FS {
	files := storagetest.ShortWALs(storagetest.Cloneable(d.files))
	return errorfs.Wrap(slowFS{flawedFS{files, d.device}, d}, errorfs.InjectorFunc(func(op errorfs.Op) error {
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

// slowFS makes files take the device's time. Package errorfs would miss a WAL that Pebble has recycled.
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

// walFile is a WAL that is being written. Its fsyncs return at once, and take effect in disk.syncWALs.
//
// A file in memory is copied whole at each sync, which under load would take all the CPU. So File gets only what is
// durable, and is itself synced only when it is closed, or the node killed. Neither can fail in memory.
type walFile struct {
	vfs.File
	disk *disk

	mu      sync.Mutex
	pending bytes.Buffer // not durable yet
	syncing int          // how many of those bytes an fsync has asked for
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

// tear lets the first of the bytes that are not durable reach the disk all the same.
func (f *walFile) tear(percent int) {
	f.mu.Lock()
	f.syncing = f.pending.Len() * percent / 100
	f.mu.Unlock()
	f.finishSync()
}

// settle fixes the file's content for good.
func (f *walFile) settle() {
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
	f.settle()
	return f.File.Close()
}

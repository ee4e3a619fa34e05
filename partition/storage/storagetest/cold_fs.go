package storagetest

import (
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The latency and IOPS limit of a typical cloud disk.
const (
	ReadLatency    = time.Millisecond
	ReadsPerSecond = 3000
)

// readAheadBytes is how much Linux fetches at a time for a reader that goes through a file in order.
const readAheadBytes = 128 << 10

// ColdFS delays sstable reads to simulate a cloud disk with an empty page cache.
type ColdFS struct {
	vfs.FS
	IsCold atomic.Bool  // while false, reads are neither delayed nor counted
	Reads  atomic.Int64 // reads that readahead did not serve

	mu       sync.Mutex
	nextTurn time.Time
}

// Open implements vfs.FS.
func (c *ColdFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	file, err := c.FS.Open(name, o...)
	if err != nil || !isTable(name) {
		return file, err
	}
	return &coldFile{File: file, disk: c}, nil
}

// enqueue queues a read, and returns its latency including the time in the queue.
func (c *ColdFS) enqueue() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()

	queued := max(time.Until(c.nextTurn), 0)
	c.nextTurn = time.Now().Add(queued + time.Second/ReadsPerSecond)
	c.Reads.Add(1)
	return queued + ReadLatency
}

type coldFile struct {
	vfs.File
	disk     *ColdFS
	lastEnd  atomic.Int64 // end offset of the previous read
	aheadEnd atomic.Int64 // end offset of the readahead window
}

func (f *coldFile) ReadAt(p []byte, off int64) (int, error) {
	end := off + int64(len(p))
	isSequential := f.lastEnd.Swap(end) == off
	aheadEnd := f.aheadEnd.Load()
	wasReadAhead := aheadEnd-readAheadBytes <= off && end <= aheadEnd

	if !wasReadAhead && f.disk.IsCold.Load() && !holdsPebbleMutex() {
		time.Sleep(f.disk.enqueue())
		if isSequential {
			f.aheadEnd.Store(off + readAheadBytes)
		}
	}
	return f.File.ReadAt(p, off)
}

// holdsPebbleMutex reports whether the caller reads while Pebble changes its set of tables, as Excise does. Such a read must
// not be delayed, because simulated time stands still while another goroutine waits for that mutex.
func holdsPebbleMutex() bool {
	var callers [64]uintptr
	for _, caller := range callers[:runtime.Callers(0, callers[:])] {
		if strings.HasSuffix(runtime.FuncForPC(caller-1).Name(), ".UpdateVersionLocked") {
			return true
		}
	}
	return false
}

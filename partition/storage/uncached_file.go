package storage

import (
	"cmp"
	"errors"
	"io"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// windowBytes is the size of each disk read. Cloud disks count a read of this size as a single operation.
	windowBytes = 256 << 10
	// sectorBytes is the alignment that direct I/O needs, of offsets, lengths and memory.
	sectorBytes = 4 << 10
)

var errKnownBad = errors.New("the block is known to be corrupt")

// PaceFunc throttles background reads. It is called with the size of each disk read, and sometimes with 0, and may
// block. To cancel the work, it must return an error from this and all later calls.
type PaceFunc func(bytes int) error

// uncachedFile reads a file in large windows, bypassing the page cache where possible. Reading through the page cache
// would hide corruption on the disk, and would evict pages that clients need.
type uncachedFile struct {
	vfs.File
	path    string
	failure *failure
	pace    PaceFunc
	// knownBad is a corrupt range in which ReadAt fails without touching the disk. The disk might take seconds to fail
	// again, or might succeed this time.
	knownBad byteRange

	window []byte
	start  int64 // file offset of window
	// isFailing is set once a window could not be read. Later reads cover one sector each, so that only the bad blocks
	// fail.
	isFailing bool
}

func (d *diskEngine) openUncached(path string, pace PaceFunc) (*uncachedFile, error) {
	file, err := d.fs.Open(path)
	if err != nil {
		return nil, err
	}
	bypassPageCache(file)
	return &uncachedFile{File: file, path: path, failure: d.failure, pace: pace}, nil
}

// ReadAt reports reading past the end of the file as corruption, as readFile does.
func (f *uncachedFile) ReadAt(p []byte, off int64) (int, error) {
	if f.knownBad.contains(off) {
		return 0, errKnownBad
	}

	for n := 0; n < len(p); {
		at := off + int64(n)
		err := f.failure.damage.retryRead(f.path, ScrubPatience, func() error { return f.moveWindow(at) })
		if err != nil {
			return n, blockReadError(off, len(p), err)
		}
		n += copy(p[n:], f.window[at-f.start:])
	}
	return len(p), nil
}

func (f *uncachedFile) hasInWindow(at int64) bool {
	return f.start <= at && at < f.start+int64(len(f.window))
}

// moveWindow makes the window contain the byte at an offset.
func (f *uncachedFile) moveWindow(at int64) error {
	if f.hasInWindow(at) {
		return nil
	}

	size := int64(windowBytes)
	if f.isFailing {
		size = sectorBytes
	}
	if f.window == nil {
		f.window = alignedBuffer(windowBytes)
	}

	f.start = at - at%size
	read := f.failure.reads.begin()
	n, err := f.File.ReadAt(f.window[:size], f.start)
	f.failure.reads.endUntimed(read)
	f.window = f.window[:n]

	if f.hasInWindow(at) {
		return f.pace(n)
	}
	if f.isFailing || err == io.EOF {
		return cmp.Or(f.pace(0), err)
	}
	f.isFailing = true
	return f.moveWindow(at)
}

func alignedBuffer(size int) []byte {
	buf := make([]byte, size+sectorBytes)
	padding := -uintptr(unsafe.Pointer(&buf[0])) % sectorBytes
	return buf[padding:][:size]
}

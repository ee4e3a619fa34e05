package host

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
)

// pageCacheFS counts the reads that would miss the kernel's page cache. Like Linux with a file that Pebble has opened for
// random access, it reads ahead only on request.
type pageCacheFS struct {
	vfs.FS

	mu           sync.Mutex
	cached       map[filePage]bool
	reads, bytes int
}

type filePage struct {
	path  string
	index int64
}

func (fs *pageCacheFS) Open(path string, options ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(path, options...)
	if err != nil {
		return nil, err
	}
	if slices.Contains(options, vfs.SequentialReadsOption) {
		return pageCacheFile{file, fs, path, 128 << 10}, nil
	}
	return pageCacheFile{file, fs, path, 0}, nil
}

// takeCounts returns the number and size of the disk reads since the last call.
func (fs *pageCacheFS) takeCounts() (reads, bytes int) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	reads, bytes = fs.reads, fs.bytes
	fs.reads, fs.bytes = 0, 0
	return reads, bytes
}

type pageCacheFile struct {
	vfs.File
	fs             *pageCacheFS
	path           string
	readAheadBytes int64
}

func (f pageCacheFile) ReadAt(p []byte, offset int64) (int, error) {
	f.load(offset, int64(len(p)))
	return f.File.ReadAt(p, offset)
}

func (f pageCacheFile) Prefetch(offset, length int64) error {
	f.load(offset, length)
	return nil
}

// load counts one disk read, unless the whole range is cached.
func (f pageCacheFile) load(offset, length int64) {
	const pageBytes = 4 << 10
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()

	page := filePage{f.path, offset / pageBytes}
	for f.fs.cached[page] {
		page.index++
	}
	if page.index*pageBytes >= offset+length {
		return
	}

	f.fs.reads++
	for ; page.index*pageBytes < offset+length+f.readAheadBytes; page.index++ {
		f.fs.cached[page] = true
		f.fs.bytes += pageBytes
	}
}

// uncachedView stores count values of the given sizes, reopens the store to empty its caches, and returns a view of them.
func uncachedView(t *testing.T, count int, sizeOf func(i int) int) (*replicaView, *pageCacheFS) {
	options := storage.Options{Dir: "data", FS: vfs.NewMem(), Logger: slog.New(slog.DiscardHandler)}
	store, err := storage.Open(options)
	succeed(t, err)
	slot, err := store.Create(1, 0)
	succeed(t, err)

	batch := store.NewBatch()
	for i := range count {
		record := partition.Record{Timestamp: partition.Timestamp(i + 1), Value: randomBytes(i, sizeOf(i))}
		batch.Put(slot, partition.KeyState{Key: fmt.Appendf(nil, "key%04d", i), Found: true, Record: record})
	}
	succeed(t, batch.Commit())
	succeed(t, store.Close())

	disk := &pageCacheFS{FS: options.FS, cached: make(map[filePage]bool)}
	options.FS = disk
	store, err = storage.Open(options)
	succeed(t, err)
	view := &replicaView{View: store.View(slot), slot: slot}
	t.Cleanup(func() {
		succeed(t, view.Close())
		succeed(t, store.Close())
	})

	disk.takeCounts()
	return view, disk
}

// sumOfPage hashes the first page of a range, and returns the sum of the hashes and the end of the page.
func sumOfPage(t *testing.T, view *replicaView, within rpc.KeyRange) (sum uint64, end string) {
	q := rpc.Digest{Range: within}
	_, err := view.hashPage(&q, func(r rpc.Hashed) { sum += r.Hash })
	succeed(t, err)
	return sum, string(q.Range.To)
}

func TestComparisonReadsSegmentedValuesSequentially(t *testing.T) {
	view, disk := uncachedView(t, 200, func(int) int { return 5000 })

	sumOfPage(t, view, rpc.KeyRange{})

	reads, _ := disk.takeCounts()
	if reads > 20 {
		t.Errorf("a page of about 100 values took %d disk reads, want at most 20", reads)
	}
}

func TestComparisonOfShortRangeReadsNoLaterValues(t *testing.T) {
	view, disk := uncachedView(t, 200, func(int) int { return 5000 })

	sumOfPage(t, view, rpc.KeyRange{To: []byte("key0002")})

	if _, bytes := disk.takeCounts(); bytes > comparePageBytes/4 {
		t.Errorf("comparing two values read %d bytes, want at most %d", bytes, comparePageBytes/4)
	}
}

// Different releases compare their sums during a rolling upgrade. The expected values are those of release 0.24.0.
func TestComparisonDigestIsStableAcrossReleases(t *testing.T) {
	const wantSum, wantEnd = 0x6dc0f3a916786ba1, "key0022"
	sizes := []int{0, 5000, 100, 2*storage.SegmentBytes + 1, 4096, 4097}
	view, _ := uncachedView(t, 30, func(i int) int { return sizes[i%len(sizes)] })

	sum, end := sumOfPage(t, view, rpc.KeyRange{})

	if sum != wantSum || end != wantEnd {
		t.Errorf("got sum %#x up to %q, want %#x up to %q", sum, end, uint64(wantSum), wantEnd)
	}
}

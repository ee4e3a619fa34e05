package importfile

import (
	"bufio"
	"container/heap"
	"encoding/binary"
	"hash/maphash"
	"io"
	"maps"
	"os"
	"slices"

	"pipelinedht/httpapi/client/tempfile"
)

// Duplicates counts the keys that repeat an earlier key, in a few MiB of memory.
//
// It collects a 64-bit hash of each key. Each batch of runLength hashes is sorted and appended to a temporary file, and
// Count merges these runs, as an external sort does. The count is exact unless two hashes collide, which happens in one
// of 3,700 imports of 100 million keys.
type Duplicates struct {
	seed      maphash.Seed
	runLength int
	recent    map[uint64]struct{}
	count     int // duplicates found so far

	file *os.File
	runs int
	err  error // the error from writing a run; later runs are discarded
}

const hashBytes = 8

// NewDuplicates returns an empty counter. Close it.
func NewDuplicates() *Duplicates {
	return &Duplicates{seed: maphash.MakeSeed(), runLength: 1 << 18, recent: make(map[uint64]struct{})}
}

// Add records a key. It returns true if the key is known to be a duplicate; Count may find more.
func (d *Duplicates) Add(key string) bool {
	hash := maphash.String(d.seed, key)
	if _, seen := d.recent[hash]; seen {
		d.count++
		return true
	}

	if len(d.recent) == d.runLength {
		if d.err == nil {
			d.err = d.writeRun()
		}
		clear(d.recent)
	}
	d.recent[hash] = struct{}{}
	return false
}

func (d *Duplicates) writeRun() (err error) {
	if d.file == nil {
		if d.file, err = tempfile.Create("", "dht-import-"); err != nil {
			return err
		}
	}
	out := bufio.NewWriter(d.file)
	for _, hash := range slices.Sorted(maps.Keys(d.recent)) {
		out.Write(binary.LittleEndian.AppendUint64(out.AvailableBuffer(), hash)) // Flush reports any error
	}
	d.runs++
	return out.Flush()
}

// Count returns the number of duplicates. If the temporary file failed, Count returns the error and a lower bound. Call
// it once, after the last Add.
func (d *Duplicates) Count() (int, error) {
	if d.err != nil || d.runs == 0 {
		return d.count, d.err
	}
	if err := d.writeRun(); err != nil {
		return d.count, err
	}

	runs := make(runHeap, d.runs)
	size := int64(d.runLength) * hashBytes
	for i := range runs {
		runs[i] = &run{in: bufio.NewReader(io.NewSectionReader(d.file, int64(i)*size, size))}
		if err := runs[i].advance(); err != nil {
			return d.count, err
		}
	}
	heap.Init(&runs)

	// Merge the sorted runs, so that equal hashes follow each other.
	for len(runs) > 1 {
		hash := runs[0].hash
		switch err := runs[0].advance(); err {
		case nil:
			heap.Fix(&runs, 0)
		case io.EOF:
			heap.Pop(&runs)
		default:
			return d.count, err
		}
		if runs[0].hash == hash {
			d.count++
		}
	}
	return d.count, nil
}

// Close removes the temporary file.
func (d *Duplicates) Close() {
	if d.file != nil {
		d.file.Close()
	}
}

// run iterates over one sorted run of distinct hashes.
type run struct {
	in   *bufio.Reader
	hash uint64
}

func (r *run) advance() error {
	next, err := r.in.Peek(hashBytes)
	if err == nil {
		r.hash = binary.LittleEndian.Uint64(next)
		_, err = r.in.Discard(hashBytes)
	}
	return err
}

// runHeap is a min-heap of runs, ordered by their current hash.
type runHeap []*run

// Len implements heap.Interface.
func (h runHeap) Len() int { return len(h) }

// Less implements heap.Interface.
func (h runHeap) Less(i, j int) bool { return h[i].hash < h[j].hash }

// Swap implements heap.Interface.
func (h runHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

// Push implements heap.Interface.
func (h *runHeap) Push(r any) { *h = append(*h, r.(*run)) }

// Pop implements heap.Interface.
func (h *runHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

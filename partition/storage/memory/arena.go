package memory

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Arena is memory for records, from the operating system. The zero Arena is empty and ready to use.
//
// It is divided into chunks:
//
//	small records   1 MiB of slots of one size: 16, 32, 48 ... bytes, from 256 on in steps of an eighth
//	large records   a chunk for each
//
// A slot that is freed is used for the next record of its size. A chunk without records is used again for
// records of any size that fits. Its memory goes back to the operating system, except for the last few MiB.
// Its addresses are kept, because a hole between others would cost the kernel an entry, and a process gets
// only some 65,000.
//
// Deletes leave chunks with a few records each. Thin finds such chunks, Map.Defragment takes their records out, and
// then their memory is given back.
type Arena struct {
	// table has the chunks by number, the first one nil. It only grows.
	table         atomic.Pointer[[]*chunk]
	residentBytes atomic.Int64 // bytes of memory that the operating system has given for them

	mu            sync.Mutex       // guards the following fields, and all chunks except their bytes
	partial       [][]*chunk       // chunks with a free slot, by index in slotSizes
	unused        map[int][]*chunk // chunks without a record, by their size
	retainedBytes int              // bytes of unused chunks whose memory was kept
	detached      []*node          // trees that no map has, with records to be dropped
	freeing       bool             // collect runs
	closing       atomic.Bool      // collect need not pause
	freeWG        sync.WaitGroup   // ends when collect does
}

const (
	chunkBytes = 1 << 20
	// maxRetainedBytes bounds Arena.kept. New memory comes page by page when it is first written, which takes several
	// times as long as the writing.
	maxRetainedBytes = 16 << 20
)

// slotSizes are the sizes of slots. A record leaves at most 15 bytes or an eighth of its slot unused.
var slotSizes = func() (sizes []int) {
	for size := 16; size <= 32<<10; size += max(16, 1<<bits.Len(uint(size))/16) {
		sizes = append(sizes, size)
	}
	return sizes
}()

// chunk is a range of addresses.
type chunk struct {
	bytes         []byte
	number        uint32
	slotSize      int    // of its slots; 0 if the chunk is for one large record
	live          int    // slots that have a record
	highWater     int    // bytes from the start on that have been slots
	freeList      uint32 // offset of a free slot, plus one; 0 if there is none below carved
	retained      bool   // it has no record, but still has its memory
	residentBytes int    // bytes from the start on that the operating system has given memory for
	// sparse means that the chunk takes no more records, and that its records should move out.
	sparse atomic.Bool
	// refCount of a large record, and 1 for the map that has it.
	refCount atomic.Int32
}

// ref is the position of a record: the number of its chunk, 32 bits, and its offset there. 0 means no record.
type ref uint64

// A record is, in little-endian,
//
//	key length 4 | value length 4 | version 4 | key | value
//
// A free slot begins with 4 bytes that hold the offset of the next free slot, plus one, or 0 if there is
// none.
const headerLen = 12

// at returns the memory from the start of a record on.
func (a *Arena) at(r ref) (*chunk, []byte) {
	c := (*a.table.Load())[r>>32]
	return c, c.bytes[uint32(r):]
}

// key returns the key of a record.
func (a *Arena) key(r ref) []byte {
	_, b := a.at(r)
	return b[headerLen : headerLen+binary.LittleEndian.Uint32(b)]
}

// version returns the version of the map when a record was made.
func (a *Arena) version(r ref) uint32 {
	_, b := a.at(r)
	return binary.LittleEndian.Uint32(b[8:])
}

// record returns key and value of a record.
func (a *Arena) record(r ref) (key, val []byte) {
	_, b := a.at(r)
	k, v := binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
	b = b[headerLen : headerLen+k+v]
	return b[:k:k], b[k:]
}

// ResidentBytes returns the bytes of memory that the arena has from the operating system. The memory of removed
// records counts until it is given back.
func (a *Arena) ResidentBytes() int64 { return a.residentBytes.Load() }

// put makes a record. An error means that the machine is out of memory.
func (a *Arena) put(key []byte, val [][]byte, version uint32) (ref, error) {
	size := 0
	for _, part := range val {
		size += len(part)
	}
	n := headerLen + len(key) + size
	r, b, err := a.alloc(n)
	if err != nil {
		return 0, fmt.Errorf("%d bytes of memory for a record: %w", n, err)
	}
	binary.LittleEndian.PutUint32(b, uint32(len(key)))
	binary.LittleEndian.PutUint32(b[4:], uint32(size))
	binary.LittleEndian.PutUint32(b[8:], version)
	b = b[headerLen+copy(b[headerLen:], key):]
	for _, part := range val {
		b = b[copy(b, part):]
	}
	return r, nil
}

// alloc finds room for n bytes.
func (a *Arena) alloc(n int) (ref, []byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	class, _ := slices.BinarySearch(slotSizes, n)
	if class == len(slotSizes) {
		step := 1 << (bits.Len(uint(n)) - 4) // an eighth or less, so that others can use the chunk again
		c, err := a.allocChunk((n + step - 1) / step * step)
		if err != nil {
			return 0, nil, err
		}
		c.slotSize = 0
		c.refCount.Store(1)
		a.markResident(c, len(c.bytes))
		return ref(c.number) << 32, c.bytes, nil
	}
	if a.partial == nil {
		a.partial = make([][]*chunk, len(slotSizes))
	}
	chunks := &a.partial[class]
	if len(*chunks) == 0 {
		c, err := a.allocChunk(chunkBytes)
		if err != nil {
			return 0, nil, err
		}
		c.slotSize = slotSizes[class]
		*chunks = append(*chunks, c)
	}
	c := (*chunks)[len(*chunks)-1]
	at := c.allocSlot()
	a.markResident(c, c.highWater)
	if c.full() {
		*chunks = (*chunks)[:len(*chunks)-1]
	}
	return ref(c.number)<<32 | ref(at), c.bytes[at : at+c.slotSize], nil
}

// markResident notes that the first n bytes of a chunk are written to.
func (a *Arena) markResident(c *chunk, n int) {
	if n > c.residentBytes {
		a.residentBytes.Add(int64(n - c.residentBytes))
		c.residentBytes = n
	}
}

// allocSlot takes a free slot, of which there must be one, and returns its offset.
func (c *chunk) allocSlot() (at int) {
	c.live++
	if c.freeList == 0 {
		c.highWater += c.slotSize
		return c.highWater - c.slotSize
	}
	at = int(c.freeList) - 1
	c.freeList = binary.LittleEndian.Uint32(c.bytes[at:])
	return at
}

func (c *chunk) full() bool { return c.freeList == 0 && c.highWater+c.slotSize > chunkBytes }

// allocChunk returns a chunk of n bytes without a record.
func (a *Arena) allocChunk(n int) (*chunk, error) {
	if unused := a.unused[n]; len(unused) > 0 {
		c := unused[len(unused)-1]
		a.unused[n] = unused[:len(unused)-1]
		if c.retained {
			a.retainedBytes -= n
			c.retained = false
		}
		return c, nil
	}
	b, err := unix.Mmap(-1, 0, n, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, err
	}
	table := []*chunk{nil}
	if t := a.table.Load(); t != nil {
		table = *t
	}
	c := &chunk{bytes: b, number: uint32(len(table))}
	table = append(table, c)
	a.table.Store(&table)
	return c, nil
}

// free ends the use of a record by its map.
func (a *Arena) free(r ref) {
	c, b := a.at(r)
	if c.slotSize == 0 {
		a.unref(c)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	class, _ := slices.BinarySearch(slotSizes, c.slotSize)
	chunks := &a.partial[class]
	if c.full() {
		*chunks = append(*chunks, c)
	}
	binary.LittleEndian.PutUint32(b, c.freeList)
	c.freeList = uint32(r) + 1
	if c.live--; c.live == 0 {
		if !c.sparse.Swap(false) {
			i := slices.Index(*chunks, c)
			*chunks = slices.Delete(*chunks, i, i+1)
		}
		a.retire(c)
	}
}

// retire puts a chunk without records among the unused ones.
func (a *Arena) retire(c *chunk) {
	c.highWater, c.freeList = 0, 0
	if c.retained = a.retainedBytes+len(c.bytes) <= maxRetainedBytes; c.retained {
		a.retainedBytes += len(c.bytes)
	} else {
		a.releaseMemory(c)
	}
	if a.unused == nil {
		a.unused = make(map[int][]*chunk)
	}
	a.unused[len(c.bytes)] = append(a.unused[len(c.bytes)], c)
}

// releaseMemory returns the memory to the operating system and keeps the addresses.
func (a *Arena) releaseMemory(c *chunk) {
	a.residentBytes.Add(-int64(c.residentBytes))
	c.residentBytes = 0
	if err := unix.Madvise(c.bytes, unix.MADV_DONTNEED); err != nil {
		panic(fmt.Sprintf("give back %d bytes: %v", len(c.bytes), err)) // not a mapping, so an invariant is broken
	}
}

// loan is a value while it is read, and its closer.
type loan struct {
	copied []byte // of a small one, so that its record may go
	arena  *Arena
	large  *chunk // it stays until the loan is closed; nil for a small value
}

var loans = sync.Pool{New: func() any { return new(loan) }}

// lend returns the value of a record, valid until closer is closed.
func (a *Arena) lend(r ref) (val []byte, closer io.Closer) {
	l := loans.Get().(*loan)
	_, val = a.record(r)
	if c, _ := a.at(r); c.slotSize == 0 {
		c.refCount.Add(1)
		l.arena, l.large = a, c
		return val, l
	}
	l.copied = append(l.copied[:0], val...)
	return l.copied, l
}

// Close ends the reading.
func (l *loan) Close() error {
	if l.large != nil {
		l.arena.unref(l.large)
		l.arena, l.large = nil, nil
	}
	loans.Put(l)
	return nil
}

// unref ends the use of a large record by one reader, or by its map.
func (a *Arena) unref(c *chunk) {
	switch n := c.refCount.Add(-1); {
	case n < 0:
		panic(fmt.Sprintf("record released %d times too often", -n))
	case n > 0:
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.retire(c)
}

// Close gives back the memory of all chunks without a record. No map may be used any more.
func (a *Arena) Close() {
	a.closing.Store(true)
	a.freeWG.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, chunks := range a.unused {
		for _, c := range chunks {
			a.releaseMemory(c)
		}
	}
}

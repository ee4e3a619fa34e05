package memory

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
)

// Arena is a slab allocator for records, on memory mapped from the operating system. The zero Arena is ready to use.
//
// It is divided into chunks:
//
//	small records   1 MiB of slots of one size class: 16, 32, 48 ... bytes, from 256 on in steps of an eighth
//	large records   one chunk each
//
// A freed slot is reused for the next record of its class, and an empty chunk for any class. The memory of empty chunks
// is released to the operating system, except for a few MiB. They stay mapped, because each hole would split a mapping
// in two, and the kernel allows a process only some 65,000 (vm.max_map_count).
//
// Deletes leave sparse chunks behind. MarkSparse and MarkSurplus find them, and Map.Defragment empties them.
type Arena struct {
	// table holds the chunks, indexed by chunk number. Element 0 is nil. The slice only grows.
	table         atomic.Pointer[[]*chunk]
	residentBytes atomic.Int64 // sum over all chunks

	mu            sync.Mutex       // guards the following fields, and all chunks except their bytes
	partial       [][]*chunk       // chunks with a free slot, by index in slotSizes
	unused        map[int][]*chunk // empty chunks, by their length
	retainedBytes int              // bytes of unused chunks that are still resident
	detached      []*node          // trees that belong to no map, with records to be freed
	freeing       bool             // freeDetached is running
	closing       atomic.Bool      // set by Close, so that freeDetached stops throttling itself
	freeWG        sync.WaitGroup   // waits for freeDetached
}

const (
	chunkBytes   = 1 << 20
	minSlotBytes = 16
	maxSlotBytes = 32 << 10
	// maxRetainedBytes bounds the memory that empty chunks retain. Retaining some pays, because the page faults on
	// fresh memory take several times as long as writing it.
	maxRetainedBytes = 16 << 20
)

// slotSizes are the size classes. A record wastes at most 15 bytes or an eighth of its slot.
var slotSizes = func() (sizes []int) {
	for size := minSlotBytes; size <= maxSlotBytes; size += max(minSlotBytes, sizeStep(size)) {
		sizes = append(sizes, size)
	}
	return sizes
}()

// sizeStep returns the largest power of two that is at most an eighth of size, which must be 8 or more.
func sizeStep(size int) int { return 1 << (bits.Len(uint(size/8)) - 1) }

// chunk is one memory mapping.
type chunk struct {
	bytes         []byte
	number        uint32
	slotSize      int    // 0 if the chunk holds one large record
	live          int    // slots in use
	highWater     int    // bytes from the start that have been handed out as slots
	freeList      uint32 // offset of the first free slot, plus one; 0 if there is none below highWater
	retained      bool   // empty, but still resident
	residentBytes int    // bytes from the start that are backed by memory
	// sparse means that the chunk takes no new records, and that its records should move out.
	sparse atomic.Bool
	// refCount counts the readers of a large record, plus 1 for the map that has it.
	refCount atomic.Int32
}

// ref locates a record: the chunk's number in the upper 32 bits, the offset in the lower. 0 means no record.
type ref uint64

const refOffsetBits = 32

// A record has this little-endian layout:
//
//	key length and version 8 | value length 4 | key | value
//
// The key length uses the low keyLenBits bits, and the version the other 44. The version does not overflow for 500
// years, even if a replica is scanned a thousand times a second.
//
// A free slot begins with 4 bytes that hold the offset of the next free slot, plus one, or 0 if there is none.
const (
	keyLenBits     = 20
	maxKeyLen      = 1<<keyLenBits - 1 // no release has stored a key of more than 64 KiB
	valueLenOffset = 8
	headerLen      = 12
)

// at returns a record's chunk, and the chunk's bytes starting at the record.
func (a *Arena) at(r ref) (*chunk, []byte) {
	c := (*a.table.Load())[r>>refOffsetBits]
	return c, c.bytes[uint32(r):]
}

func (a *Arena) key(r ref) []byte {
	_, b := a.at(r)
	return b[headerLen : headerLen+binary.LittleEndian.Uint32(b)&maxKeyLen]
}

// version returns the version that the map had when the record was created.
func (a *Arena) version(r ref) uint64 {
	_, b := a.at(r)
	return binary.LittleEndian.Uint64(b) >> keyLenBits
}

func (a *Arena) record(r ref) (key, val []byte) {
	_, b := a.at(r)
	keyLen := binary.LittleEndian.Uint32(b) & maxKeyLen
	valueLen := binary.LittleEndian.Uint32(b[valueLenOffset:])
	b = b[headerLen : headerLen+keyLen+valueLen]
	return b[:keyLen:keyLen], b[keyLen:]
}

// ResidentBytes returns the memory that the arena has from the operating system. The memory of freed records counts
// until it is released.
func (a *Arena) ResidentBytes() int64 { return a.residentBytes.Load() }

// put creates a record whose value is the concatenation of val. It fails if the machine is out of memory.
func (a *Arena) put(key []byte, val [][]byte, version uint64) (ref, error) {
	if len(key) > maxKeyLen {
		return 0, fmt.Errorf("a key of %d bytes does not fit into a record", len(key))
	}

	size := 0
	for _, part := range val {
		size += len(part)
	}
	n := headerLen + len(key) + size
	r, b, err := a.alloc(n)
	if err != nil {
		return 0, fmt.Errorf("cannot allocate %d bytes of memory for a record: %w", n, err)
	}

	binary.LittleEndian.PutUint64(b, version<<keyLenBits|uint64(len(key)))
	binary.LittleEndian.PutUint32(b[valueLenOffset:], uint32(size))
	b = b[headerLen+copy(b[headerLen:], key):]
	for _, part := range val {
		b = b[copy(b, part):]
	}
	return r, nil
}

// alloc allocates at least n bytes.
func (a *Arena) alloc(n int) (ref, []byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()

	class, _ := slices.BinarySearch(slotSizes, n)
	if class == len(slotSizes) {
		step := sizeStep(n) // rounding up lets similar records reuse the chunk
		c, err := a.allocChunk((n + step - 1) / step * step)
		if err != nil {
			return 0, nil, err
		}
		c.slotSize = 0
		c.refCount.Store(1)
		a.markResident(c, len(c.bytes))
		return ref(c.number) << refOffsetBits, c.bytes, nil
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
	return ref(c.number)<<refOffsetBits | ref(at), c.bytes[at : at+c.slotSize], nil
}

// markResident counts the first n bytes of a chunk as resident memory. Call it when they are about to be written.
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

// allocChunk returns an empty chunk of n bytes, reused or newly mapped.
func (a *Arena) allocChunk(n int) (*chunk, error) {
	if unused := a.unused[n]; len(unused) > 0 {
		c := unused[len(unused)-1]
		if err := reusePages(c.bytes); err != nil {
			return nil, err
		}
		a.unused[n] = unused[:len(unused)-1]
		if c.retained {
			a.stopRetaining(c)
		}
		return c, nil
	}

	b, err := mapPages(n)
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

// free frees a record. A large one stays until its last reader is done.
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
	c.live--
	if c.live == 0 {
		if !c.sparse.Swap(false) {
			i := slices.Index(*chunks, c)
			*chunks = slices.Delete(*chunks, i, i+1)
		}
		a.retire(c)
	}
}

// retire makes an empty chunk available for reuse.
func (a *Arena) retire(c *chunk) {
	c.highWater = 0
	c.freeList = 0
	c.retained = a.retainedBytes+c.residentBytes <= maxRetainedBytes
	if c.retained {
		a.retainedBytes += c.residentBytes
	} else {
		a.releaseMemory(c)
	}

	if a.unused == nil {
		a.unused = make(map[int][]*chunk)
	}
	a.unused[len(c.bytes)] = append(a.unused[len(c.bytes)], c)
}

// RetainedBytes returns the part of ResidentBytes that empty chunks retain for reuse.
func (a *Arena) RetainedBytes() int64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return int64(a.retainedBytes)
}

// ReleaseRetained returns the memory of all empty chunks to the operating system.
func (a *Arena) ReleaseRetained() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, chunks := range a.unused {
		for i := len(chunks) - 1; i >= 0 && a.retainedBytes > 0; i-- {
			if chunks[i].retained {
				a.stopRetaining(chunks[i])
				a.releaseMemory(chunks[i])
			}
		}
	}
}

func (a *Arena) stopRetaining(c *chunk) {
	a.retainedBytes -= c.residentBytes
	c.retained = false
}

// releaseMemory returns a chunk's memory to the operating system, but keeps the mapping. The chunk must not be
// read or written until allocChunk returns it again.
func (a *Arena) releaseMemory(c *chunk) {
	a.residentBytes.Add(-int64(c.residentBytes))
	c.residentBytes = 0
	if err := releasePages(c.bytes); err != nil {
		panic(fmt.Sprintf("give back %d bytes: %v", len(c.bytes), err)) // fails only if c.bytes is not a mapping
	}
}

// loan keeps a value valid while it is read. A small value is copied, and a large one is pinned.
type loan struct {
	copied []byte
	arena  *Arena
	large  *chunk // nil for a small value
}

var loans = sync.Pool{New: func() any { return new(loan) }}

// lend returns the value of a record, valid until closer is closed.
func (a *Arena) lend(r ref) (val []byte, closer io.Closer) {
	l := loans.Get().(*loan)
	_, val = a.record(r)
	if c, _ := a.at(r); c.slotSize == 0 {
		c.refCount.Add(1)
		l.arena = a
		l.large = c
		return val, l
	}
	l.copied = append(l.copied[:0], val...)
	return l.copied, l
}

// Close invalidates the value.
func (l *loan) Close() error {
	if l.large != nil {
		l.arena.unref(l.large)
		l.arena, l.large = nil, nil
	}
	loans.Put(l)
	return nil
}

// unref drops a reference to a large record, and retires its chunk after the last one.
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

// reset frees all records, and releases the memory of all chunks.
func (a *Arena) reset() {
	a.freeWG.Wait()
	a.mu.Lock()
	defer a.mu.Unlock()
	table := a.table.Load()
	if table == nil {
		return
	}

	a.partial = nil
	a.unused = make(map[int][]*chunk)
	a.retainedBytes = 0
	for _, c := range (*table)[1:] {
		a.releaseMemory(c)
		*c = chunk{bytes: c.bytes, number: c.number}
		a.unused[len(c.bytes)] = append(a.unused[len(c.bytes)], c)
	}
}

// Close releases the memory of all empty chunks. No map may be used afterwards.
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

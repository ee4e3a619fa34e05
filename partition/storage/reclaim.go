package storage

import "github.com/cespare/xxhash/v2"

// sizeSampling says that one delete in so many reads what it deletes. A batch is filled by the one goroutine
// that all writes wait for, and in a large store a read goes to the disk.
const sizeSampling = 16

// deleteSized deletes a key whose value has that size. Pebble and reclaim both decide by these sizes what is
// worth compacting. A wrong one does no other harm.
func (b *Batch) deleteSized(key []byte, size int) { b.check(b.b.DeleteSized(key, uint32(size), nil)) }

// deleteSampled deletes a key whose value has an unknown size. A sampled delete stands for the others, so the
// sum of many is right.
func (b *Batch) deleteSampled(key []byte) {
	size := 0
	if xxhash.Sum64(key)%sizeSampling == 0 && !b.store.InMemory() {
		value, closer, _, _ := b.store.from.get(key) // a damaged value must be deleted, too
		size = len(value) * sizeSampling
		closer.Close()
	}
	b.deleteSized(key, size)
}

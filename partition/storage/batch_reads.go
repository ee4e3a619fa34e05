package storage

import (
	"bytes"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// AppendReads appends a function for each read that a Batch will make to put or delete a key. Most writes need no
// reads. A Batch reads sequentially, so a caller with many writes first runs these functions concurrently to warm the
// block cache.
func (s *Store) AppendReads(reads []func(), slot Slot, k partition.KeyState) []func() {
	if s.InMemory() {
		return reads
	}

	key := k.Key
	var buf [128]byte
	group := keyGroup(key)
	mayBeLarge := s.segmented.has(segmentMark{kindLarge, group})
	if mayBeLarge || (!k.Found && !txn.IsHidden(key)) {
		record := appendRecordKey(buf[:0], slot, key)
		if mayBeLarge || isSampled(record) {
			reads = append(reads, s.readOf(bytes.Clone(record)))
		}
	}

	if len(k.Value) <= s.maxInlineBytes && s.segmented.has(segmentMark{kindMedium, group}) {
		segment := appendSegmentKey(buf[:0], slot, key, 0)
		if isSampled(segment) {
			reads = append(reads, s.readOf(bytes.Clone(segment)))
		}
	}
	return reads
}

func (s *Store) readOf(key []byte) func() {
	return func() {
		_, closer, _, _ := s.from.get(key) // the Batch repeats this read and handles any error
		closer.Close()
	}
}

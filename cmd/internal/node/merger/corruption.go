package merger

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"

	"pipelinedht/partition"
	"pipelinedht/partition/excerpt"
	"pipelinedht/partition/kv"
	"pipelinedht/partition/storage"
)

// A merge is the only way to salvage a partition's sole replica from a corrupt disk, and it deletes that replica at the
// end. It must therefore skip a corrupt block, and still read the keys after it. Failing at the block would stop the
// node again after every restart. The store cannot tell at which key the corruption ends, so the merger searches for
// that key.

// keyLimit is longer than any key that a scan returns.
const keyLimit = kv.MaxKey + 1

// skipCorruption moves the cursor past the corruption that made a replica's scan fail.
func (mg *Merger) skipCorruption(ctx context.Context, replica storage.Replica, cause error) error {
	var start []byte
	if mg.cursor.Partition == replica.Partition {
		start = mg.cursor.Key
	}

	// If the next key can be read, only its value is corrupt.
	end, err := mg.keyAfter(replica.Slot, start)
	if errors.Is(err, storage.ErrCorrupt) {
		end = endOfCorruption(start, func(key []byte) bool { return ctx.Err() != nil || mg.canScanAfter(replica.Slot, key) })
	} else if end == nil || !mg.hasCorruptValue(replica.Slot, end) {
		// The corruption cannot be located, so fail, and retry after a restart.
		return fmt.Errorf("cannot read the data to import: %w", cause)
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	next := storage.Cursor{Partition: replica.Partition, Key: end}
	if end == nil {
		next.Partition++
	}
	mg.Log.Error("part of this node's old data is corrupt: it cannot be imported into the cluster, and is lost",
		"partition", replica.Partition, "after", excerpt.ForShell(start), "through", excerpt.ForShell(end), "error", cause)

	mg.mu.Lock()
	defer mg.mu.Unlock()
	mg.cursor = next
	mg.counts.Damaged++
	return nil
}

// keyAfter returns the next key of a replica, or nil at its end.
func (mg *Merger) keyAfter(slot storage.Slot, key []byte) (next []byte, err error) {
	err = mg.Store.Keys(slot, storage.KeyAfter(key), func(found []byte, _ partition.Record) bool {
		next = bytes.Clone(found)
		return false
	})
	return next, err
}

// canScanAfter returns false if a scan after key immediately hits corruption. Other errors count as success, because
// they must not cause keys to be skipped.
func (mg *Merger) canScanAfter(slot storage.Slot, key []byte) bool {
	_, err := mg.keyAfter(slot, key)
	return !errors.Is(err, storage.ErrCorrupt)
}

func (mg *Merger) hasCorruptValue(slot storage.Slot, key []byte) bool {
	_, _, closer, err := mg.Store.Get(slot, key, math.MaxInt)
	defer closer.Close()
	return errors.Is(err, storage.ErrCorrupt)
}

// endOfCorruption returns the lowest key above start after which a scan works, or nil if there is none. It needs about nine
// scans per byte of that key. If a scan hits a second corrupt range, the result may be the end of that range.
func endOfCorruption(start []byte, canScanAfter func(key []byte) bool) []byte {
	const byteValues = 256
	isPast := func(key []byte) bool { return bytes.Compare(key, start) > 0 && canScanAfter(key) }

	// Find the longest prefix that the result shares with start, to keep the search close to this corrupt range.
	end := start
	for !isPast(lastWithPrefix(end)) {
		if len(end) == 0 {
			return nil
		}
		end = end[:len(end)-1]
	}

	// Find each further byte by binary search.
	extendedBy := func(b int) []byte { return append(slices.Clip(end), byte(b)) }
	for !isPast(end) {
		b := sort.Search(byteValues, func(b int) bool { return isPast(lastWithPrefix(extendedBy(b))) })
		if b == byteValues || len(end) >= keyLimit { // a read that succeeded earlier has now failed
			return lastWithPrefix(end)
		}
		end = extendedBy(b)
	}
	return end
}

// lastWithPrefix returns a key with the given prefix that sorts after all stored keys with that prefix.
func lastWithPrefix(prefix []byte) []byte {
	return slices.Concat(prefix, bytes.Repeat([]byte{0xff}, keyLimit))
}

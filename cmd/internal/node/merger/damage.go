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
	"pipelinedht/partition/kv"
	"pipelinedht/partition/storage"
)

// A merge is how the only replica of a partition gets off a damaged disk, and it ends by deleting that replica. So it
// must not fail at a damaged block, which would stop the node there after each restart, nor give up the keys behind it.
// The store cannot say where the damage ends, because those keys are what it cannot read. The merger searches for it.

// keyLimit is longer than any key that a scan returns.
const keyLimit = kv.MaxKey + 1

// skipDamage moves the cursor past the damage at which a scan of a replica has failed.
func (mg *Merger) skipDamage(ctx context.Context, replica storage.Replica, cause error) error {
	var start []byte
	if mg.cursor.Partition == replica.Partition {
		start = mg.cursor.Key
	}

	// If the next key can be read, only its value is damaged.
	end, err := mg.keyAfter(replica.Slot, start)
	if errors.Is(err, storage.ErrCorrupt) {
		end = endOfDamage(start, func(key []byte) bool { return ctx.Err() != nil || mg.canScanAfter(replica.Slot, key) })
	} else if end == nil || !mg.hasDamagedValue(replica.Slot, end) {
		return fmt.Errorf("read the data to import: %w", cause) // it is not clear what to skip, so a restart tries again
	}
	if err := ctx.Err(); err != nil {
		return err
	}

	next := storage.Cursor{Partition: replica.Partition, Key: end}
	if end == nil {
		next.Partition++
	}
	mg.Log.Error("part of this node's old data is damaged: it cannot be imported into the cluster, and is lost",
		"partition", replica.Partition, "after", string(start), "through", string(end), "error", cause)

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

// canScanAfter is false only for damage, because no other error may cost keys.
func (mg *Merger) canScanAfter(slot storage.Slot, key []byte) bool {
	_, err := mg.keyAfter(slot, key)
	return !errors.Is(err, storage.ErrCorrupt)
}

func (mg *Merger) hasDamagedValue(slot storage.Slot, key []byte) bool {
	_, _, closer, err := mg.Store.Get(slot, key, math.MaxInt)
	defer closer.Close()
	return errors.Is(err, storage.ErrCorrupt)
}

// endOfDamage returns the lowest key above start after which a scan works, or nil if there is none. It takes about nine
// scans for each byte of that key. If one of them hits other damage, the result can be the end of that one.
func endOfDamage(start []byte, canScanAfter func(key []byte) bool) []byte {
	const byteValues = 256
	isPast := func(key []byte) bool { return bytes.Compare(key, start) > 0 && canScanAfter(key) }

	// Find the longest prefix that the end shares with start. That keeps the search close to this damage.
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
		if b == byteValues || len(end) >= keyLimit { // the disk has failed where it worked before
			return lastWithPrefix(end)
		}
		end = extendedBy(b)
	}
	return end
}

// lastWithPrefix returns a key that has a prefix, and is above all stored keys that have it.
func lastWithPrefix(prefix []byte) []byte {
	return slices.Concat(prefix, bytes.Repeat([]byte{0xff}, keyLimit))
}

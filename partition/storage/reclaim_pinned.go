package storage

import (
	"bytes"
	"context"
	"crypto/rand"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// While a view is open, compactions carry overwritten values down to the last level. Pebble rewrites a last-level
// sstable only if a higher level overlaps it, even in a manual compaction. To free those values, reclaim creates an
// overlap by deleting a random, nonexistent key within the sstable's range.

// markForRewrite forces the next compaction that covers the given sstables to rewrite them, even in the last level.
func (d *diskEngine) markForRewrite(tables []pebble.SSTableInfo) error {
	if len(tables) == 0 || !d.mayFlush() { // the compaction would have to flush the deletes written below
		return nil
	}

	existing := d.inventory().tables
	maps.DeleteFunc(d.markedTables, func(table pebble.TableNum, _ bool) bool { return existing[table] == nil })

	for _, t := range tables {
		absent := slices.Concat(t.Smallest.UserKey, []byte{0}, []byte(rand.Text()))
		isInside := bytes.Compare(absent, t.Largest.UserKey) < 0
		if d.markedTables[t.FileNum] || !isInside {
			continue
		}
		if err := d.db.Delete(absent, pebble.NoSync); err != nil {
			return err
		}
		d.markedTables[t.FileNum] = true
	}
	return nil
}

// rewriteVirtualTables rewrites the virtual sstables that excises leave behind. Each of them keeps its whole backing file
// alive, including the bad blocks.
func (d *diskEngine) rewriteVirtualTables(ctx context.Context) error {
	levels, err := d.db.SSTables()
	if err != nil {
		return err
	}
	virtualTables := slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool { return !t.Virtual })
	if err := d.markForRewrite(virtualTables); err != nil {
		return err
	}

	for _, t := range virtualTables {
		// An L0 sstable may span the whole store, so compact only its first key and the delete that markForRewrite
		// wrote just after that key.
		if err := d.compact(ctx, t.Smallest.UserKey, slices.Concat(t.Smallest.UserKey, []byte{1})); err != nil {
			return err
		}
	}
	return nil
}

package storage

import (
	"bytes"
	"context"
	"crypto/rand"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// While a view is open, compactions take overwritten values to the last level. Pebble rewrites a table there only when
// something above overlaps it, even in a manual compaction. So reclaim makes an overlap: it deletes a random key, which
// does not exist, from within the table's range.

// markForRewrite makes the next compaction of their range rewrite some tables of the last level.
func (d *diskEngine) markForRewrite(tables []pebble.SSTableInfo) error {
	if len(tables) == 0 || !d.mayFlush() { // the compaction flushes the deletes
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

// rewriteRemnants rewrites what excises have left of tables. Each remnant pins its whole file, bad blocks included.
func (d *diskEngine) rewriteRemnants(ctx context.Context) error {
	levels, err := d.db.SSTables()
	if err != nil {
		return err
	}
	remnants := slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool { return !t.Virtual })
	if err := d.markForRewrite(remnants); err != nil {
		return err
	}

	for _, t := range remnants {
		// The range has only the first key and the mark, because a table of level 0 may span the whole store.
		if err := d.compact(ctx, t.Smallest.UserKey, slices.Concat(t.Smallest.UserKey, []byte{1})); err != nil {
			return err
		}
	}
	return nil
}

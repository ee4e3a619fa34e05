package storage

import (
	"bytes"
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

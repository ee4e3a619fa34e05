package storage

import "github.com/cockroachdb/pebble/v2/sstable"

// TableLayout returns where a table has its blocks.
func (s *Store) TableLayout(path string) (layout *sstable.Layout, err error) {
	err = s.engine.(*diskEngine).checkTable(path, func(int) error { return nil }, func(c *tableCheck) error {
		layout = c.layout
		return nil
	})
	return layout, err
}

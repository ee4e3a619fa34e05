package storage

// IndexedTombstones calls f with each key > after in the tombstone index, in ascending order, until f returns false.
// The index may be stale: some keys have a value again. key is valid only during the call of f.
func (r reader) IndexedTombstones(s Slot, after []byte, f func(key []byte) bool) error {
	return r.scanKind(s, kindTombstones, KeyAfter(after), nil, func(key, _ []byte) (bool, error) { return f(key), nil })
}

// mayHaveTombstones reports whether a replica's tombstone index may have entries. In most replicas the index is always
// empty, so deletes can skip it. That saves a third of a delete's writes, and avoids Pebble tombstones that every sweep
// would step over.
func (s *Store) mayHaveTombstones(slot Slot) bool {
	if has, known := s.positions.hasTombstones.Load(slot); known {
		return has.(bool)
	}
	has := false
	err := s.scanKind(slot, kindTombstones, nil, nil, func(_, _ []byte) (bool, error) {
		has = true
		return false, nil
	})
	has = has || err != nil // the next sweep reports the error
	s.positions.hasTombstones.Store(slot, has)
	return has
}

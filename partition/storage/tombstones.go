package storage

// Tombstones calls f with the keys above after (all, if after is empty) whose record is a tombstone,
// ascending, until f returns false. It does not read the other keys. A key is valid only during the call.
func (r reader) Tombstones(s Slot, after []byte, f func(key []byte) bool) error {
	return r.scanKind(s, kindTombstones, KeyAfter(after), nil, func(key, _ []byte) (bool, error) {
		rec, found, closer, err := r.Get(s, key, 0)
		if err != nil {
			return false, err
		}
		more := !found || !rec.Tombstone || f(key)
		return more, closer.Close()
	})
}

// mayHaveTombstones reports whether a replica's list of tombstones may have entries. Most never have any. Then a
// delete need not delete from that list too, which would be a third of its writes, and which each sweep would walk.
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

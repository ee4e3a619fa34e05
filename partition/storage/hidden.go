package storage

import (
	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// Transactions store their intents (locks with a pending write) and receipts (decisions) under hidden keys; see
// txn.IsHidden. These records are written and read like any other, but have their own key kind. Scans, counts and
// estimates of user keys therefore never visit them, or the many deletes that they leave behind. Hidden records are not
// in the expiry index; expired receipts are removed with DeleteHidden.

// hiddenRecordBytes is the typical size of a hidden record without its key. Deletes use this estimate instead of
// reading the record.
const hiddenRecordBytes = 64

// appendRecordKey appends the engine key under which a key's record is stored. Intents and receipts use a different
// kind than user keys.
func appendRecordKey(buf []byte, s Slot, key []byte) []byte {
	if txn.IsHidden(key) {
		return appendKey(buf, s, kindHidden, key[len(txn.HiddenPrefix):])
	}
	return appendKey(buf, s, kindData, key)
}

// Hidden calls f with a replica's transaction intents and receipts in [from, to), in key order, until f returns false.
// Each bound must be nil or start with txn.HiddenPrefix. As in Keys, large values may be omitted, and f must not retain
// its arguments.
func (r reader) Hidden(s Slot, from, to []byte, f func(key []byte, rec partition.Record) bool) error {
	if from != nil {
		from = from[len(txn.HiddenPrefix):]
	}
	if to != nil {
		to = to[len(txn.HiddenPrefix):]
	}

	key := []byte(txn.HiddenPrefix)
	return r.scanKind(s, kindHidden, from, to, func(rest, v []byte) (bool, error) {
		key = append(key[:len(txn.HiddenPrefix)], rest...)
		rec, err := decodeData(v, 0)
		if err != nil {
			return false, readError(s, key, err)
		}
		return f(key, rec), nil
	})
}

// DeleteHidden deletes hidden records without log entries and without an fsync. It is meant for expired receipts: each
// replica deletes its own, and deletes them again if a crash brings them back. No batch may change the replica
// concurrently.
func (s *Store) DeleteHidden(slot Slot, keys [][]byte) error {
	b := s.NewBatch()
	for _, key := range keys {
		b.Put(slot, partition.KeyState{Key: key})
	}
	return b.commit(false)
}

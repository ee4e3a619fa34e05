package storage

import (
	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// The intents and receipts of transactions are records under hidden keys (txn.IsHidden). They are written and read like
// any other record, but lie under a kind of their own. So no scan, count or estimate of users' keys meets them, or the
// many deletes that they leave behind. They are not in the expiry index: see DeleteHidden.

// hiddenRecordBytes is the usual size of a hidden record without its key. Its delete does not read it to learn the real one.
const hiddenRecordBytes = 64

// appendRecordKey appends the engine's key for the record of a key.
func appendRecordKey(buf []byte, s Slot, key []byte) []byte {
	if txn.IsHidden(key) {
		return appendKey(buf, s, kindHidden, key[len(txn.HiddenPrefix):])
	}
	return appendKey(buf, s, kindData, key)
}

// Hidden is KeysBetween for hidden keys. from and to are hidden keys, or nil for no bound.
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

// DeleteHidden deletes hidden records without log entries, and without waiting for the disk. It is for expired receipts,
// which each replica deletes by itself, and again after a crash. No batch may change the replica meanwhile.
func (s *Store) DeleteHidden(slot Slot, keys [][]byte) error {
	b := s.NewBatch()
	for _, key := range keys {
		b.Put(slot, partition.KeyState{Key: key})
	}
	return b.commit(false)
}

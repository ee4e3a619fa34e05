package storage

import (
	"encoding/binary"
	"fmt"

	"pipelinedht/partition"
)

// Expiry is a place in the expiry index, which is ordered by time and then by key.
type Expiry struct {
	At  partition.Time
	Key []byte
}

// Expiries scans the expiry index. It calls f with the keys that expire in [from, to), earliest first, until f returns
// false or an error. On disk the index may be stale: some keys have since been deleted or overwritten. key is valid
// only during the call of f.
func (r reader) Expiries(s Slot, from Expiry, to partition.Time, f func(at partition.Time, key []byte) (more bool, err error)) error {
	return r.scan(appendExpiryKey(nil, s, from.At, from.Key), appendExpiryKey(nil, s, to, nil), func(k, _ []byte) (bool, error) {
		if len(k) < prefixLen+8 {
			return false, fmt.Errorf("slot %d: %w: an expiry key has an invalid length of %d bytes", s, ErrCorrupt, len(k))
		}
		return f(partition.Time(binary.BigEndian.Uint64(k[prefixLen:])), k[prefixLen+8:])
	})
}

// DeleteExpiry deletes an entry of the expiry index, for a value that is gone or now expires at another time.
func (b *Batch) DeleteExpiry(s Slot, at partition.Time, key []byte) {
	b.deleteSized(appendExpiryKey(b.key[:0], s, at, key), 0)
}

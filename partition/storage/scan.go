package storage

import (
	"errors"
	"io"
	"math"

	"pipelinedht/partition"
)

// Cursor is a position among the records of a generation: just after Key in Partition. The zero Cursor is the start.
type Cursor struct {
	Partition partition.ID
	Key       []byte
}

// Scan calls f with all records of a generation after the cursor, including tombstones, ordered by partition and key,
// until f returns false. f receives the record's cursor, from which another Scan can resume, and the replica's origin.
// Records include their full values. Key and value are valid only during the call of f. Do not write to the replicas
// during the scan. After an error, at is the partition that could not be read.
func (s *Store) Scan(
	g Generation, after Cursor, f func(at Cursor, origin partition.Origin, rec partition.Record) bool,
) (at partition.ID, err error) {
	replicas, err := s.catalogEntries(g, after.Partition)
	more := err == nil
	for i := 0; i < len(replicas) && more; i++ {
		r := &replicas[i]
		at = r.Partition
		var from []byte
		if r.Partition == after.Partition {
			from = KeyAfter(after.Key)
		}

		var valueErr error
		err = s.Keys(r.Slot, from, func(key []byte, rec partition.Record) bool {
			if rec.LeftOut != 0 {
				var closer io.Closer
				rec, _, closer, valueErr = s.Get(r.Slot, key, math.MaxInt)
				defer closer.Close()
			}
			more = valueErr == nil && f(Cursor{Partition: r.Partition, Key: key}, r.Origin, rec)
			return more
		})
		err = errors.Join(err, valueErr)
		more = more && err == nil
	}
	return at, err
}

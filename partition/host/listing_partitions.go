package host

import (
	"bytes"
	"errors"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/replica"
)

const (
	// maxKeysPerRead limits one read of a partition. Reads are small, since a page may need only one key of each
	// partition, and no view of the store stays open between them.
	maxKeysPerRead = 256
	// maxReadAhead limits the keys, of all partitions together, that have been read and wait to be merged.
	maxReadAhead = 32 << 10
)

// openPartitions makes the first read of each partition for a page. It adds the partitions that fail to r.refused, and
// returns the streams of the others.
func (r *pageReader) openPartitions() (served []*merge.Stream, err error) {
	if err := r.acquireWorker(); err != nil {
		return nil, err
	}

	l := r.listing
	expected := l.Bytes / merge.ItemBytes // keys in the page
	if l.Limit > 0 {
		expected = min(expected, l.Limit)
	}
	first := min(maxKeysOf(l), 1+3*expected/2/len(l.Partitions))

	streams := make([]merge.Stream, len(l.Partitions))
	reads := make([]partitionRead, len(l.Partitions))
	readAll(len(l.Partitions), func(i int) {
		streams[i] = merge.Stream{Partition: l.Partitions[i], After: merge.Cursor(l), ReadAhead: first}
		reads[i] = r.readKeys(&streams[i], l.Bytes/len(l.Partitions))
	})

	var expired [][]byte
	for i := range reads {
		expired = append(expired, reads[i].expired...)
	}
	if err := r.deleteExpired(expired); err != nil {
		return nil, err
	}

	now := r.core.clock()
	contended := slices.Sorted(slices.Values(r.contended(now)))
	for i, p := range l.Partitions {
		if r.refused[p] == nil {
			_, isContended := slices.BinarySearch(contended, p)
			r.refused.add(p, r.confirm(&streams[i], reads[i], isContended, now))
		}
		if r.refused[p] == nil {
			served = append(served, &streams[i])
		}
	}
	return served, nil
}

// maxKeysOf returns the maximum number of keys to read from one partition at a time.
func maxKeysOf(l *partition.Listing) int {
	return max(2, min(maxKeysPerRead, maxReadAhead/len(l.Partitions)))
}

// eagerValueLimit returns the size up to which a value is read together with its key, or -1 if the caller wants no
// values. If only a few values fit in a partition's share of the page, it is cheaper to read each value once the merge
// selects its key.
func eagerValueLimit(l *partition.Listing) int {
	if l.Values {
		return min(maxEagerValue, l.Bytes/len(l.Partitions)/4)
	}
	return -1
}

func (r *pageReader) readMoreOfPartition(s *merge.Stream) error {
	s.ReadAhead = min(2*s.ReadAhead, maxKeysOf(r.listing))
	return r.readPartition(s, r.listing.Bytes/len(r.listing.Partitions))
}

// readPartition reads the next keys of a partition into s, up to about budget bytes. It may find no keys although the
// partition has more.
//
// As in executor.tryRead, it reads the store first, and then has the core check the result.
func (r *pageReader) readPartition(s *merge.Stream, budget int) error {
	read := r.readKeys(s, budget)
	r.scanned += seekCost + read.records
	if err := r.deleteExpired(read.expired); err != nil {
		return err
	}
	return r.confirm(s, read, true, r.core.clock())
}

type partitionRead struct {
	rangeRead
	exhausted bool // the stream was at its end already
	records   int  // records scanned
	err       error
}

// confirm has the core check a range's term and leases, rereads the keys that are locked, pending or expired, and puts
// the result into the stream. The caller must read the store first, and then the clock. isContended is false if
// pageReader.contended has already made the core's check.
func (r *pageReader) confirm(s *merge.Stream, read partitionRead, isContended bool, now health.Instant) (err error) {
	if read.exhausted {
		s.Items = nil
		s.Done = true
		return nil
	}
	if read.err != nil {
		return read.err
	}

	covered := read.covered(r.listing)
	var keysToReread [][]byte
	if isContended {
		if keysToReread, err = r.core.pending(r.routes, s.Partition, covered, now); err != nil {
			return err
		}
	}
	keysToReread = r.appendLocked(keysToReread, s.Partition, covered)
	if read.extendPastFolderKey(r.listing) && r.routes.PartitionOf(read.last) == s.Partition {
		keysToReread = append(keysToReread, read.last)
	}

	for _, key := range append(keysToReread, read.expired...) {
		if err := r.reread(&read.rangeRead, key); err != nil {
			return err
		}
	}

	read.putInto(s)
	return nil
}

// readKeys reads the next keys that have a value in this node's replica, up to about budget bytes.
func (r *pageReader) readKeys(s *merge.Stream, budget int) partitionRead {
	l := r.listing
	slot := r.replicas.slot(s.Partition)
	rest, ok := rangeAfter(l, s.After)
	if slot == noSlot || !ok {
		return partitionRead{rest: rest, exhausted: !ok}
	}

	read := partitionRead{rest: rest}
	maxValue := eagerValueLimit(l)
	var folder []byte // the common prefix of the last key
	take := func(rec cachedRecord) (more bool) {
		read.records++
		read.last = rec.key
		if !rec.Tombstone {
			res := partition.Result{Record: rec.Record}
			if err := r.ttlClock.setTTL(&res); errors.Is(err, replica.ErrExpired) {
				read.expired = append(read.expired, rec.key)
			} else if err != nil {
				read.err = err
				return false
			}

			size := len(rec.key)
			if l.Values {
				size += len(rec.Value) + rec.LeftOut
			}
			if read.items == nil { // expect the other records to be like the first
				read.items = make([]partition.Listed, 0, min(s.ReadAhead, 1+budget/max(size, 1)))
			}
			read.items = append(read.items, itemFor(l, rec.key, rec.Record, res.TTL, maxValue))
			budget -= size

			// Stop at the second key with the same common prefix. The merge lists the prefix once and skips its other
			// keys.
			if folder != nil && bytes.HasPrefix(rec.key, folder) {
				return false
			}
			folder = l.CommonPrefix(rec.key)
		}
		return read.records < s.ReadAhead && budget >= 0
	}

	done, err := r.replicas.states[s.Partition].readAhead.read(&scan{
		keyRange: rest, order: orderOf(l), store: r.store, slot: slot, partitions: max(r.primaries, len(l.Partitions)),
		maxValue: max(maxValue, 0), take: take,
	})
	if err != nil {
		read.err = r.replicas.failRead(s.Partition, slot, err)
	}
	if done {
		read.last = nil
	}
	return read
}

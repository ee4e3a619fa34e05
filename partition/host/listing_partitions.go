package host

import (
	"bytes"
	"errors"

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
		reads[i] = r.readKeys(l, &streams[i], l.Bytes/len(l.Partitions))
	})

	var expired [][]byte
	for i := range reads {
		expired = append(expired, reads[i].expired...)
	}
	if err := r.deleteExpired(expired); err != nil {
		return nil, err
	}

	// Read the clock once for all partitions. A clock read would be half the cost of checking a partition without
	// matching keys.
	now := r.core.clock()
	for i, p := range l.Partitions {
		if r.refused[p] == nil {
			r.refused.add(p, r.confirm(&streams[i], reads[i], now))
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
	read := r.readKeys(r.listing, s, budget)
	r.scanned += seekCost + read.records
	if err := r.deleteExpired(read.expired); err != nil {
		return err
	}
	return r.confirm(s, read, r.core.clock())
}

type partitionRead struct {
	rangeRead
	exhausted bool // the stream was at its end already
	records   int  // records scanned
	err       error
}

// confirm has the core check a range's term and leases, rereads the keys that are locked, pending or expired, and puts
// the result into the stream. The caller must read the store first, and then the clock.
func (r *pageReader) confirm(s *merge.Stream, read partitionRead, now health.Instant) error {
	if read.exhausted {
		s.Items = nil
		s.Done = true
		return nil
	}
	if read.err != nil {
		return read.err
	}

	covered := read.covered(r.listing)
	keysToReread, err := r.core.pending(r.routes, s.Partition, covered, now)
	if err != nil {
		return err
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
func (ls *listings) readKeys(l *partition.Listing, s *merge.Stream, budget int) partitionRead {
	slot := ls.replicas.slot(s.Partition)
	rest, ok := rangeAfter(l, s.After)
	if slot == noSlot || !ok {
		return partitionRead{rest: rest, exhausted: !ok}
	}

	read := partitionRead{rest: rest}
	maxValue := eagerValueLimit(l)
	var folder []byte // the common prefix of the last key
	take := func(r cachedRecord) (more bool) {
		read.records++
		read.last = r.key
		if !r.Tombstone {
			res := partition.Result{Record: r.Record}
			if err := ls.ttlClock.setTTL(&res); errors.Is(err, replica.ErrExpired) {
				read.expired = append(read.expired, r.key)
			} else if err != nil {
				read.err = err
				return false
			}

			read.items = append(read.items, itemFor(l, r.key, r.Record, res.TTL, maxValue))
			budget -= len(r.key)
			if l.Values {
				budget -= len(r.Value) + r.LeftOut
			}

			// Stop at the second key with the same common prefix. The merge lists the prefix once and skips its other
			// keys.
			if folder != nil && bytes.HasPrefix(r.key, folder) {
				return false
			}
			folder = l.CommonPrefix(r.key)
		}
		return read.records < s.ReadAhead && budget >= 0
	}

	done, err := ls.replicas.states[s.Partition].readAhead.read(&scan{
		keyRange: rest, order: orderOf(l), store: ls.store, slot: slot, partitions: len(ls.replicas.states),
		maxValue: max(maxValue, 0), take: take,
	})
	if err != nil {
		read.err = ls.replicas.failRead(s.Partition, slot, err)
	}
	if done {
		read.last = nil
	}
	return read
}

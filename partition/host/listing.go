package host

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
)

const (
	// maxKeysPerRead limits one read of a partition. Reads are small, since a page may need only one key of each
	// partition, and no view of the store stays open between them.
	maxKeysPerRead = 256
	// maxReadAhead limits the keys, of all partitions together, that have been read and wait to be merged.
	maxReadAhead = 32 << 10
	// maxPageScanned limits the keys that a primary scans for one page. It scans more than it lists if keys share a
	// common prefix or were deleted. Each read counts as seekCost further keys.
	maxPageScanned, seekCost = 128 << 10, 8
	// pageTimeout is when a primary cuts a page short. A page takes that long only if it must wait for writes, such as
	// the deletes of thousands of values that expire at once.
	pageTimeout = time.Second
)

// errPageLimit stops the merge when a page has reached maxPageScanned or pageTimeout.
var errPageLimit = errors.New("the page ends here")

// listings builds pages of keys.
//
// A page takes milliseconds of CPU, and any client may request a thousand listings. So at most half of the processors
// work on listings. Otherwise a write, which passes through several goroutines, would queue behind listings at each.
type listings struct {
	executor      *executor
	core          *lockedCore
	store         *storage.Store
	replicas      *replicas
	ttlClock      *ttlClock
	removeExpired func(ctx context.Context, keys [][]byte) error
	timeout       time.Duration       // Config.Timeout
	workers       *semaphore.Weighted // limits concurrent listings and counts
}

// list builds a page from partitions of which this node is primary. If one of them stops being served midway, the
// page ends at the last key read from it.
func (ls *listings) list(caller rpc.Caller, routes *router.Routes, req *rpc.List) error {
	l := &req.Listing
	if err := routes.CheckPartitions(l.Partitions...); err != nil {
		return err
	}
	ctx, cancel := caller.WithTimeout(ls.timeout)
	defer cancel()
	from, _ := l.Start(l.After)
	blocked := ls.executor.awaitIntents(caller, routes, l.Partitions, keyRange{from, l.End()})
	if ls.workers.Acquire(ctx, 1) != nil {
		return fmt.Errorf("%w: too many listings", partition.ErrUnavailable)
	}
	defer ls.workers.Release(1)
	expected := l.Bytes / merge.ItemBytes // keys in the page
	if l.Limit > 0 {
		expected = min(expected, l.Limit)
	}
	maxKeys := max(2, min(maxKeysPerRead, maxReadAhead/len(l.Partitions)))
	first := min(maxKeys, 1+3*expected/2/len(l.Partitions))
	streams := make([]merge.Stream, len(l.Partitions))
	reads := make([]rangeRead, len(l.Partitions))
	var expired [][]byte
	for i, p := range l.Partitions {
		streams[i] = merge.Stream{Partition: p, After: l.After, ReadAhead: first}
		reads[i] = ls.readKeys(l, &streams[i])
		expired = append(expired, reads[i].expired...)
	}
	if err := ls.removeExpired(ctx, expired); err != nil {
		return err
	}
	var served []*merge.Stream
	// Read the clock once for all partitions. For a partition without matching keys it would be half of the cost.
	now := ls.core.clock()
	for i, p := range l.Partitions {
		err := blocked[p]
		if err == nil {
			err = ls.confirm(caller, routes, l, &streams[i], reads[i], now)
		}
		if err != nil {
			req.Refused = append(req.Refused, p)
			req.RefusedErr = err
			continue
		}
		served = append(served, &streams[i])
	}
	// The limits count only from here, or a page whose first reads hit a slow disk would end after one key.
	scanned := 0
	start := time.Now()
	readMore := func(from *merge.Stream) error {
		if scanned >= maxPageScanned || time.Since(start) >= pageTimeout {
			return errPageLimit
		}
		from.ReadAhead = min(2*from.ReadAhead, maxKeys)
		records, err := ls.readPartition(caller, routes, l, from)
		scanned += seekCost + records
		return err
	}
	req.Page = merge.Page(l, served, readMore, func(item *partition.Listed) bool { return ls.readListed(caller, routes, item) })
	return nil
}

// Values up to maxEagerValue are read together with their keys. Larger ones are read only when the merge takes them,
// because many partitions are read ahead. Values above maxListedValue are left out.
const maxEagerValue, maxListedValue = 4 << 10, 64 << 10

// eagerValueLimit returns the size up to which a value is read together with its key, or -1 if the caller wants no
// values. If a partition's share of the page fits only a few values, it is cheaper to read just those that are taken.
func eagerValueLimit(l *partition.Listing) int {
	if l.Values {
		return min(maxEagerValue, l.Bytes/len(l.Partitions)/4)
	}
	return -1
}

// listedOf converts a record to an item of a listing, changefeed or snapshot. A value above maxBytes is left out. With
// a negative maxBytes no value is wanted.
func listedOf(key []byte, rec partition.Record, ttl time.Duration, maxBytes int) partition.Listed {
	item := partition.Listed{Key: key, Record: partition.Record{Stamp: rec.Stamp}, TTL: ttl}
	switch {
	case maxBytes < 0:
	case rec.LeftOut != 0 || len(rec.Value) > maxBytes:
		item.LeftOut = true
	default:
		item.Record.Value = append([]byte{}, rec.Value...)
	}
	return item
}

// readListed fetches a value that was left out, unless it is too large. It returns false if the key is gone.
func (ls *listings) readListed(caller rpc.Caller, routes *router.Routes, item *partition.Listed) bool {
	res, err := ls.executor.readCommitted(caller, routes, routes.PartitionOf(item.Key), item.Key, maxListedValue)
	if err != nil {
		return true
	}
	defer res.Close()
	*item = listedOf(item.Key, res.Record, res.TTL, maxListedValue)
	return res.Found
}

// readPartition reads the next keys of a partition into s, and returns how many records it has scanned. It may find
// no keys although the partition has more.
//
// As in executor.tryRead, it reads the store first, and then has the core check the result.
func (ls *listings) readPartition(caller rpc.Caller, routes *router.Routes, l *partition.Listing, s *merge.Stream) (records int, err error) {
	read := ls.readKeys(l, s)
	if err := ls.removeExpired(caller.Client, read.expired); err != nil {
		return 0, err
	}
	return read.records, ls.confirm(caller, routes, l, s, read, ls.core.clock())
}

// rangeRead is a range of keys as read from the store, before the core has checked it.
type rangeRead struct {
	items     []partition.Listed
	expired   [][]byte // keys in items whose values have expired, and may be gone by now
	from      []byte   // the start of the range
	last      []byte   // its last key; nil: the range reaches the end of the listing
	exhausted bool     // the stream was at its end already
	records   int      // records scanned
	err       error
}

// confirm has the core check a range, resolves its pending writes and expired values, and puts it into the stream. The
// store must have been read before now.
func (ls *listings) confirm(caller rpc.Caller, routes *router.Routes, l *partition.Listing, s *merge.Stream, read rangeRead, now health.Instant) error {
	if read.exhausted {
		s.Items = nil
		s.Done = true
		return nil
	}
	if read.err != nil {
		return fmt.Errorf("%w: %v", partition.ErrUnavailable, read.err)
	}
	pending, err := ls.core.pending(routes, s.Partition, read.from, read.last, now)
	if err != nil {
		return err
	}
	items := read.items
	for _, key := range append(pending, read.expired...) {
		if bytes.HasPrefix(key, l.Prefix) {
			items, err = ls.applyPending(caller, routes, l, items, key)
			if err != nil {
				return err
			}
		}
	}
	s.Items = items
	s.After = read.last
	s.Done = read.last == nil
	return nil
}

// readKeys reads the next keys that have a value in this node's replica.
func (ls *listings) readKeys(l *partition.Listing, s *merge.Stream) rangeRead {
	slot := ls.replicas.slot(s.Partition)
	from, ok := l.Start(s.After)
	if slot == 0 || !ok {
		return rangeRead{from: from, exhausted: !ok}
	}
	read := rangeRead{from: from}
	maxValue := eagerValueLimit(l)
	budget := l.Bytes / len(l.Partitions)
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
			read.items = append(read.items, listedOf(r.key, r.Record, res.TTL, maxValue))
			budget -= len(r.key)
			if l.Values {
				budget -= len(r.Value) + r.LeftOut
			}
			// The merge drops the rest of a folder, and continues after it.
			if folder != nil && bytes.HasPrefix(r.key, folder) {
				return false
			}
			folder = l.CommonPrefix(r.key)
		}
		return read.records < s.ReadAhead && budget >= 0
	}
	done, err := ls.replicas.states[s.Partition].readAhead.read(&scan{
		keyRange: keyRange{from, l.End()}, store: ls.store, slot: slot, partitions: len(ls.replicas.states),
		maxValue: max(maxValue, 0), take: take,
	})
	ls.replicas.reportDamage(s.Partition, slot, err)
	read.err = errors.Join(read.err, err)
	if done {
		read.last = nil
	}
	return read
}

// applyPending waits until a key's pending write is committed, and applies its result to items. The write may add a
// key, or delete one.
func (ls *listings) applyPending(
	caller rpc.Caller, routes *router.Routes, l *partition.Listing, items []partition.Listed, key []byte,
) ([]partition.Listed, error) {
	res, err := ls.executor.readCommitted(caller, routes, routes.PartitionOf(key), key, maxEagerValue)
	if err != nil {
		return nil, err
	}
	i, listed := slices.BinarySearchFunc(items, key, func(i partition.Listed, key []byte) int { return bytes.Compare(i.Key, key) })
	switch {
	case listed && !res.Found:
		items = slices.Delete(items, i, i+1)
	case res.Found:
		if !listed {
			items = slices.Insert(items, i, partition.Listed{})
		}
		items[i] = listedOf(key, res.Record, res.TTL, eagerValueLimit(l))
	}
	return items, res.Close()
}

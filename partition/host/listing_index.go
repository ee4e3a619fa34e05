package host

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

// The index has the keys of all replicas on this node. A listing takes those of its partitions as candidates, looks up
// the records that it needs, and then has the core check the range, as a read does for its key. An entry of the index
// is stored and deleted together with its record. So unless a key has an intent or a pending write, the index says if
// it exists.

const (
	// entriesPerSeek is how many entries of the index cost as much as a seek in a partition. Times the number of
	// partitions, it limits one read of the index. A page that needs more is cheaper to read by partition.
	entriesPerSeek = 64
	// maxLookups limits the records that one read looks up, so that a page on a slow disk can end at pageTimeout. A page
	// that needs this many at once, as those of an export do, is cheaper to read by partition.
	maxLookups = 1024
	// unthrottledWork is how much of maxPageScanned a page may use without a worker.
	unthrottledWork = 256
)

// indexReader reads the keys of all partitions of a page as one stream.
type indexReader struct {
	*pageReader
	stream       merge.Stream
	items, bytes int // that the stream has yielded
	misses       int // candidates of the last read that had no value, or an expired one
}

// candidates is a range of the index.
type candidates struct {
	keys    []candidate // those of the page's partitions
	rest    keyRange    // from the start of the range to the end of the listing
	last    []byte      // the last key of the range, of any partition; nil: it reaches the end of the listing
	lookups int         // candidates that need one
	tooMany bool        // it ends at the limit on entries, although the page needs more
}

// candidate is a key in the index.
type candidate struct {
	key []byte
	// needsLookup is set if the listing shows the key's record, or if the value may have expired.
	needsLookup bool
}

// openIndex makes the first read of a page from the index, and refuses the partitions that fail in it. It returns nil
// if this node has no index, or if it is cheaper to read the partitions.
func (r *pageReader) openIndex() (*indexReader, error) {
	ir := &indexReader{pageReader: r}
	found, err := ir.findCandidates(r.keys)

	// In reverse there is no readAhead, so each page of an export would seek in all partitions again.
	isForwardExport := found.lookups == maxLookups && !r.listing.Reverse
	if errors.Is(err, storage.ErrNoIndex) || found.tooMany || isForwardExport {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	read, failed, err := ir.read(found)
	if err != nil {
		return nil, err
	}

	if len(failed) > 0 {
		maps.Copy(failed, r.refused)
		r.refused = failed
		read.items = slices.DeleteFunc(read.items, func(item partition.Listed) bool { return !r.wants(r.routes.PartitionOf(item.Key)) })
	}

	ir.yield(read)
	return ir, nil
}

// readMore reads the next keys into the stream. The page has keys of all partitions by now, so it must end if one
// of them fails.
func (ir *indexReader) readMore(s *merge.Stream) error {
	rest, ok := rangeAfter(ir.listing, s.After)
	if !ok {
		s.Done = true
		return nil
	}

	found, err := ir.findCandidates(rest)
	if err != nil {
		return err
	}
	read, failed, err := ir.read(found)
	if err != nil || len(failed) > 0 {
		return errPageLimit
	}

	ir.yield(read)
	return nil
}

func (ir *indexReader) yield(read rangeRead) {
	read.putInto(&ir.stream)
	ir.items += len(read.items)
	for i := range read.items {
		ir.bytes += merge.SizeOf(&read.items[i])
	}
}

// findCandidates is scanIndex, which it starts again with a worker if it turns out to be long.
func (ir *indexReader) findCandidates(rest keyRange) (candidates, error) {
	maxEntries := entriesPerSeek * len(ir.listing.Partitions)
	if !ir.hasWorker && ir.scanned < unthrottledWork {
		found, err := ir.scanIndex(rest, min(maxEntries, unthrottledWork))
		if !found.tooMany || maxEntries <= unthrottledWork {
			return found, err
		}
	}
	if err := ir.acquireWorker(); err != nil {
		return candidates{}, err
	}
	return ir.scanIndex(rest, maxEntries)
}

// scanIndex reads the start of a range. It stops when the page would be full, with one key to spare, which
// tells the merge that another page follows. It also stops within a folder, whose rest the merge will skip. After a
// read with misses it takes more, so that a run of deleted or expired keys needs few reads.
func (ir *indexReader) scanIndex(rest keyRange, maxEntries int) (candidates, error) {
	l := ir.listing
	extra := 2 * ir.misses

	found := candidates{rest: rest, keys: make([]candidate, 0, min(l.Limit, unthrottledWork)+1)}
	var folder []byte // the common prefix of the last candidate
	var entries, inFolder, spare int
	size := ir.bytes
	stopped := false
	generation := ir.core.cfg.Generation
	err := ir.store.IndexedKeys(generation, rest.from, rest.to, orderOf(l), func(key []byte, slot storage.Slot, mayExpire bool) bool {
		if folder == nil || !bytes.HasPrefix(key, folder) {
			inFolder = 0
		}
		hasEnough := spare > extra || inFolder > extra || found.lookups == maxLookups
		found.tooMany = !hasEnough && entries == maxEntries
		if hasEnough || found.tooMany {
			stopped = true
			return false
		}

		entries++
		found.last = append(found.last[:0], key...)
		p := ir.routes.PartitionOf(key)
		if !ir.wants(p) || slot != ir.replicas.slot(p) { // the entries of a dropped replica stay for a while
			return true
		}

		if merge.IsFull(l, ir.items+len(found.keys), size) {
			spare++
		}
		key = bytes.Clone(key)
		size += len(key) + merge.ItemBytes
		folder = l.CommonPrefix(key)
		inFolder++
		needsLookup := mayExpire || (!l.KeysOnly && folder == nil)
		if needsLookup {
			found.lookups++
		}

		found.keys = append(found.keys, candidate{key, needsLookup})
		return true
	})
	if !stopped {
		found.last = nil
	}

	// An early release may have stored a user's key with the prefix of hidden keys. Only a scan finds its record.
	if slices.ContainsFunc(found.keys, func(c candidate) bool { return txn.IsHidden(c.key) }) {
		err = storage.ErrNoIndex
	}

	ir.scanned += seekCost + entries + found.lookups
	if err != nil {
		return candidates{}, fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
	}
	return found, nil
}

// read looks candidates up, and has the core check their range. The result holds for all partitions that have not
// failed.
func (ir *indexReader) read(found candidates) (read rangeRead, failed partitionErrors, err error) {
	read, failed = ir.lookUp(found)
	if err := ir.deleteExpired(read.expired); err != nil {
		return read, nil, err
	}

	unsure := read.expired
	covered := read.covered(ir.listing)
	now := ir.core.clock()
	for _, p := range ir.contended(now) {
		if ir.refused[p] == nil {
			pending, err := ir.core.pending(ir.routes, p, covered, now)
			failed.add(p, err)
			unsure = append(unsure, pending...)
		}
	}

	for p := range ir.locked {
		unsure = ir.appendLocked(unsure, p, covered)
	}
	if read.passFolderKey(ir.listing) {
		unsure = append(unsure, read.last)
	}

	merge.Sort(ir.listing, unsure)
	for _, key := range unsure {
		p := ir.routes.PartitionOf(key)
		if ir.wants(p) && failed[p] == nil {
			failed.add(p, ir.reread(&read, key))
		}
	}
	return read, failed, nil
}

// lookUp reads the records of candidates. It ends the range early if their values fill the page.
func (ir *indexReader) lookUp(found candidates) (read rangeRead, failed partitionErrors) {
	l := ir.listing
	read = rangeRead{rest: found.rest, last: found.last, items: make([]partition.Listed, 0, len(found.keys))}
	ir.misses = 0
	size := ir.bytes

	var prefetch prefetcher
	for i, c := range found.keys {
		if c.needsLookup {
			prefetch.step(len(found.keys)-i, func(ahead int) { ir.warm(found.keys[i+ahead]) })
		}

		isSpare := merge.IsFull(l, ir.items+len(read.items), size)
		item, exists, err := ir.itemOf(c)
		if errors.Is(err, replica.ErrExpired) {
			read.expired = append(read.expired, c.key)
		} else if err != nil {
			failed.add(ir.routes.PartitionOf(c.key), err)
		}
		if !exists {
			ir.misses++
			continue
		}

		read.items = append(read.items, item)
		size += merge.SizeOf(&item)
		if isSpare {
			read.last = c.key
			break
		}
	}
	return read, failed
}

func (ir *indexReader) warm(c candidate) {
	if c.needsLookup {
		ir.replicas.warm(ir.routes.PartitionOf(c.key), c.key)
	}
}

// itemOf returns a candidate as an item. Among the errors is replica.ErrExpired.
func (ir *indexReader) itemOf(c candidate) (item partition.Listed, exists bool, err error) {
	if !c.needsLookup {
		return partition.Listed{Key: c.key}, true, nil
	}

	maxValue := -1 // as in listedOf
	if ir.listing.Values && ir.listing.CommonPrefix(c.key) == nil {
		maxValue = maxListedValue
	}

	res, err := ir.replicas.get(ir.routes.PartitionOf(c.key), c.key, max(maxValue, 0))
	if err != nil {
		return item, false, err
	}
	defer res.Close()

	err = ir.ttlClock.setTTL(&res)
	if err != nil || !res.Found {
		return item, false, err
	}
	return itemFor(ir.listing, c.key, res.Record, res.TTL, maxValue), true, nil
}

package host

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/wire"
)

// recordOverhead is added to the key and value of each record, so that tiny records fill a chunk, too.
const recordOverhead = 24

// errIncomplete fails a transfer. The core then starts another one.
var errIncomplete = errors.New("the source replica is incomplete")

// cursor is how far a transfer has read. Snapshots and deltas both go through their keys in ascending order.
type cursor struct {
	snapshot bool
	after    []byte // the last key sent
	journal  journalCursor

	// A delta merges two sorted lists of keys that it has yet to send.
	logged    [][]byte // from the log's records
	compacted [][]byte // next page of the keys that the compacted log retains from trimmed records
	// Only the compacted log's keys that changed after this sequence are sent. It is 0 once all of them are loaded.
	since partition.Seq
}

// compactedPageSize is how many compacted keys are read at a time. A replica may have missed millions.
const compactedPageSize = 256

// next builds the next chunk. It stops adding once log records, keys and values reach limit bytes. But the first chunk
// has all log records that the receiver lacks, whatever their size.
func (t *transferReader) next(from *replicas, limit int) (*replica.Chunk, error) {
	chunk := &replica.Chunk{
		Partition: t.job.Partition, Term: t.job.Term, Transfer: t.job.Transfer, Index: t.index,
	}

	if t.index == 0 {
		t.view = from.view(t.job.Partition)
		head, err := t.head(from.keepsJournals())
		if err != nil {
			return nil, err
		}

		chunk.Head = head
		if head.Reset && t.job.Snapshots > 0 {
			from.logger.Warn("a snapshot begins again: the last one was interrupted, or the replica fell behind",
				"partition", t.job.Partition, "to", t.job.To, "attempt", t.job.Snapshots+1)
		}
		for i := range head.Records {
			limit -= len(head.Records[i].Key) + recordOverhead
		}
	}
	t.index++

	chunk.Journal = t.journal.next(&t.view, limit)
	if t.journal.hasMore {
		return chunk, nil
	}
	limit -= wire.Length(chunk.Journal)

	var err error
	if !t.snapshot {
		chunk.Values, chunk.Last, err = t.nextDeltaValues(limit)
		return chunk, err
	}
	chunk.Values, chunk.Last, err = t.nextSnapshotValues(limit)
	return chunk, err
}

// verifyRest checks that all remaining chunks are readable, without moving the cursor. It needs no throttling, because
// the transfer is charged for the same bytes before the next transfer can start.
func (t *transferReader) verifyRest(ctx context.Context, from *replicas) error {
	trial := &transferReader{job: t.job, view: t.view, index: t.index, cursor: t.cursor}
	for ctx.Err() == nil {
		chunk, err := trial.next(from, chunkBytes)
		if err != nil || chunk.Last {
			return err
		}
	}
	return ctx.Err()
}

// nextSnapshotValues reads the next records of a snapshot: first the user keys, then the intents and receipts.
func (t *transferReader) nextSnapshotValues(limit int) (values []partition.KeyState, last bool, err error) {
	values, last, err = t.view.next(t.after, func(size, _ int) bool { return size < limit })
	if len(values) > 0 {
		t.after = values[len(values)-1].Key
	}
	if err != nil || !last || t.view.hidden {
		return values, last, err
	}

	for i := range values {
		limit -= stateSize(&values[i])
	}
	t.view.hidden = true
	t.after = nil
	hidden, last, err := t.nextSnapshotValues(limit)
	return append(values, hidden...), last, err
}

// head reads the replica's log position and the log records that the receiver lacks, and sets up the cursor.
func (t *transferReader) head(withJournal bool) (*partition.TransferHead, error) {
	pos := partition.Position{LogStart: 1}
	if t.view.slot != noSlot {
		var err error
		pos, err = t.view.Position(t.view.slot)
		if errors.Is(err, storage.ErrNoReplica) { // dropped meanwhile
			t.view.slot = 0
			pos = partition.Position{LogStart: 1}
			err = nil
		}
		if err != nil {
			return nil, err
		}
	}
	if pos.Missing != nil {
		return nil, errIncomplete
	}

	job := t.job
	if withJournal {
		job.Tail = 0 // the receiver's log must begin where the journal ends
	}
	head, err := job.Head(pos)
	if err != nil {
		return nil, err
	}

	t.snapshot = head.Reset
	t.since = head.Since.Seq
	skipsRecords := head.Reset || head.Since.Seq > 0
	t.journal = journalCursor{hasMore: withJournal && skipsRecords && t.view.slot != noSlot, after: head.Since.Seq}

	if t.snapshot {
		head.Records, err = t.view.logAfter(head.After.Seq)
		return head, err
	}

	records, err := t.view.logAfter(head.Base().Seq)
	t.logged = keysOf(records, t.job.Keys)
	head.Records = slices.DeleteFunc(records, func(r partition.LogRecord) bool { return r.ID.Seq <= head.After.Seq })
	return head, err
}

// keysOf returns the keys of the records plus extra, sorted and without duplicates.
func keysOf(records []partition.LogRecord, extra [][]byte) [][]byte {
	keys := slices.Clone(extra)
	for i := range records {
		keys = append(keys, records[i].Key)
	}
	slices.SortFunc(keys, bytes.Compare)
	return slices.CompactFunc(keys, bytes.Equal)
}

// nextKey returns the next key of a delta, without moving the cursor; nil: there is none.
func (t *transferReader) nextKey() (key []byte, err error) {
	for _, keys := range []*[][]byte{&t.logged, &t.compacted} {
		if len(*keys) > 0 && bytes.Equal((*keys)[0], t.after) {
			*keys = (*keys)[1:]
		}
	}

	if len(t.compacted) == 0 && t.since > 0 {
		t.compacted, err = t.view.Compacted(t.view.slot, t.since, t.after, compactedPageSize)
		if len(t.compacted) < compactedPageSize {
			t.since = 0
		}
	}

	for _, keys := range [][][]byte{t.logged, t.compacted} {
		if len(keys) > 0 && (key == nil || bytes.Compare(keys[0], key) < 0) {
			key = keys[0]
		}
	}
	return key, err
}

// nextDeltaValues reads the current state of a delta's next keys. last means that no more follow.
func (t *transferReader) nextDeltaValues(limit int) (values []partition.KeyState, last bool, err error) {
	size := 0
	var prefetchLogged, prefetchCompacted prefetcher
	for {
		key, err := t.nextKey()
		if err != nil || key == nil || size >= limit {
			return values, key == nil, err
		}

		prefetchLogged.step(len(t.logged), func(ahead int) { t.view.warm(t.logged[ahead]) })
		prefetchCompacted.step(len(t.compacted), func(ahead int) { t.view.warm(t.compacted[ahead]) })

		t.after = key
		state, err := t.view.state(key, math.MaxInt)
		if err != nil {
			return nil, false, err
		}
		values = append(values, state)
		size += stateSize(&state)
	}
}

func stateSize(s *partition.KeyState) int { return len(s.Key) + len(s.Value) + recordOverhead }

// chunkSize estimates the cost of reading and storing a chunk's records, including recordOverhead.
//
// The core's own chunk size counts only keys and values. That size must not exceed the size on the wire, because the
// core treats an acknowledged large chunk as proof that large packets get through. chunkAdmission.admit adds both kinds
// of size, which is accurate enough for a free space estimate.
func chunkSize(c *replica.Chunk) (size int) {
	size = wire.Length(c.Journal)
	for i := range c.Values {
		size += stateSize(&c.Values[i])
	}
	return size
}

package host

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
	"pipelinedht/partition/wire"
)

const (
	// comparePageBytes ends a page, so that its view is open for milliseconds.
	comparePageBytes = 512 << 10
	// minComparedRecordBytes is what a record counts as at least, because small ones cost CPU out of proportion to their
	// size. With it, 300 million keys take as long as 100 GB.
	minComparedRecordBytes = 333
	// entryPollInterval is how often a follower looks whether the primary's last entry has arrived.
	entryPollInterval = 10 * time.Millisecond
)

var (
	errOtherLog   = errors.New("the follower's log does not have the primary's last entry")
	errClockAhead = errors.New("the follower may have deleted receipts that the primary takes for live")
)

// hashPrimary hashes a page from the start of q.Range. It completes q for the followers, and returns the page's size.
func (c *comparer) hashPrimary(q *rpc.Digest) (records []rpc.Hashed, size int, err error) {
	view := c.replicas.view(q.Partition)
	defer func() { c.closeView(q.Partition, &view, err) }()

	now, err := c.ttlClock.now()
	if err != nil {
		return nil, 0, err
	}
	q.At, err = view.lastEntry(math.MaxUint64)
	if err != nil {
		return nil, 0, err
	}

	q.Horizon = now.After(receiptHorizon)
	size, err = view.hashPage(q, func(r rpc.Hashed) { records = appendHashed(records, r) })
	return records, size, err
}

// serveDigest is the follower's side of a comparison.
func (c *comparer) serveDigest(caller rpc.Caller, routes *router.Routes, q *rpc.Digest) (err error) {
	if err := routes.CheckPartitions(q.Partition); err != nil {
		return err
	}
	ctx, cancel := caller.WithTimeout(c.timeout / 2)
	defer cancel()
	c.pacer.wait(ctx, bulkWork)
	c.awaitEntry(ctx, q.Partition, q.At.Seq)

	view := c.replicas.view(q.Partition)
	defer func() { c.closeView(q.Partition, &view, err) }()

	now, err := c.ttlClock.now()
	if err != nil {
		return err
	}
	if now > q.Horizon {
		return errClockAhead
	}
	q.Changed, err = view.changedSince(q.At, &q.Range)
	if err != nil {
		return err
	}

	_, err = view.hashPage(q, func(r rpc.Hashed) {
		q.Sum += r.Hash
		if q.ByKey {
			q.Records = appendHashed(q.Records, r)
		}
	})
	return err
}

// awaitEntry waits until this node has stored an entry, which may still be on its way, or until ctx is done.
func (c *comparer) awaitEntry(ctx context.Context, p partition.ID, seq partition.Seq) {
	for c.lastStored(p) < seq && ctx.Err() == nil {
		notify.Sleep(ctx, entryPollInterval)
	}
}

func (c *comparer) lastStored(p partition.ID) partition.Seq {
	slot := c.replicas.slot(p)
	if slot == noSlot {
		return 0
	}
	pos, _ := c.replicas.store.Position(slot) // the read of the view reports any error
	return pos.Last.Seq
}

// closeView ends a read with the result err. Damage is reported, as by any other reader.
func (c *comparer) closeView(p partition.ID, view *replicaView, err error) {
	c.replicas.reportDamage(p, view.slot, err)
	if err := view.Close(); err != nil {
		c.logger.Error("cannot close a view", "error", err)
	}
}

// lastEntry is storage.View.LastEntry. It fails for an incomplete replica, whose data is not that of its log.
func (v *replicaView) lastEntry(upTo partition.Seq) (partition.EntryID, error) {
	if v.slot == noSlot {
		return partition.EntryID{}, nil
	}
	last, isComplete, err := v.LastEntry(v.slot, upTo)
	if err == nil && !isComplete {
		err = errIncomplete
	}
	return last, err
}

// changedSince returns the keys in a range that have an entry after the given one, ascending.
func (v *replicaView) changedSince(entry partition.EntryID, within *rpc.KeyRange) ([][]byte, error) {
	last, err := v.lastEntry(entry.Seq)
	if err != nil {
		return nil, err
	}
	if last != entry {
		return nil, errOtherLog
	}

	later, err := v.logAfter(entry.Seq)
	later = slices.DeleteFunc(later, func(r partition.LogRecord) bool { return !within.Contains(r.Key) })
	return keysOf(later, nil), err
}

// hashPage calls f with the records of q.Range that count, and returns how much it has read. A key is valid only during
// the call. If the page is full before the range ends, it lowers q.Range.To.
func (v *replicaView) hashPage(q *rpc.Digest, f func(rpc.Hashed)) (size int, err error) {
	if v.slot == noSlot {
		return 0, nil
	}
	scan := v.KeysBetween
	if q.Range.Hidden {
		scan = v.Hidden
	}

	var valueErr error
	err = scan(v.slot, q.Range.From, q.Range.To, func(key []byte, rec partition.Record) bool {
		if size >= comparePageBytes {
			q.Range.To = bytes.Clone(key)
			return false
		}

		size += max(len(key)+len(rec.Value)+rec.LeftOut, minComparedRecordBytes)
		if isCompared(q, key, &rec) {
			var hash uint64
			hash, valueErr = v.hashRecord(key, &rec)
			f(rpc.Hashed{Key: key, Stamp: rec.Stamp, Hash: hash})
		}
		return valueErr == nil
	})
	return size, errors.Join(err, valueErr)
}

func appendHashed(records []rpc.Hashed, r rpc.Hashed) []rpc.Hashed {
	r.Key = bytes.Clone(r.Key)
	return append(records, r)
}

// isCompared reports whether all replicas must agree on a record. Each deletes expired receipts by itself. And if a
// release before partition.TxnLevel has stored a user's key with the hidden prefix, a transfer puts it among the hidden keys.
func isCompared(q *rpc.Digest, key []byte, rec *partition.Record) bool {
	switch {
	case hasKey(q.Changed, key):
		return false
	case !q.Range.Hidden:
		return !txn.IsHidden(key)
	case bytes.HasPrefix(key, []byte(txn.ReceiptPrefix)):
		return rec.Expires > q.Horizon
	}
	return bytes.HasPrefix(key, []byte(txn.IntentPrefix))
}

// hashRecord hashes all that the log decides about a key. How a node stores the value makes no difference.
func (v *replicaView) hashRecord(key []byte, rec *partition.Record) (uint64, error) {
	head := make([]byte, 0, 32)
	head = binary.BigEndian.AppendUint64(head, uint64(rec.Stamp))
	head = binary.BigEndian.AppendUint64(head, uint64(rec.Expires))
	head = binary.BigEndian.AppendUint64(head, uint64(len(key)))
	head = append(head, wire.Flags(rec.Tombstone))

	hash := xxhash.New()
	add := func(part []byte) { _, _ = hash.Write(part) } // it never fails
	add(head)
	add(key)
	add(rec.Value)

	var err error
	if rec.LeftOut != 0 {
		err = v.StreamValue(v.slot, key, add)
	}
	return hash.Sum64(), err
}

func hasKey(sorted [][]byte, key []byte) bool {
	_, found := slices.BinarySearchFunc(sorted, key, bytes.Compare)
	return found
}

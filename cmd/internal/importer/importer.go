// Package importer merges the data that a node had before a join into the cluster that it has joined.
package importer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

const (
	// writers is how many records are written concurrently.
	writers = 64
	// maxBatchKeys and maxBatchBytes limit what is read ahead.
	maxBatchKeys  = 1024
	maxBatchBytes = 16 << 20
	// maxEarlyBytes limits the memory for remembering the keys that were imported on demand. A key over the limit is
	// imported again in its turn, which can only make Counts wrong.
	maxEarlyBytes = 64 << 20
	// retryInterval is the mean wait after a failed write, and between checks of an undecided Fate.
	retryInterval = 500 * time.Millisecond
)

// Importer writes the records of an old generation into the current cluster, ordered by partition and key.
//
// A client must not read a key as missing only because the importer has not reached it yet. So a request imports its
// key on demand (ImportKey), and the scan then skips it.
//
// Three rules ensure that no record is lost or resurrected:
//
//   - Each record is written with its old version, or with S (Intent.Stamp) if that is lower, and replaces only older
//     records. Whatever clients have written since the join has a version above S, and stays. So writing a record
//     twice is harmless.
//   - Until the import is announced as done, deletes in the cluster leave tombstones with a version. These count as
//     later writes too.
//   - The old generation is deleted only when the cluster has every record.
type Importer struct {
	Config
	replicas map[partition.ID]storage.Replica // of the old generation

	ctx context.Context // for the imports on demand
	wg  sync.WaitGroup  // their goroutines

	mu         sync.Mutex
	cursor     storage.Cursor           // the cluster has every record up to here
	finished   chan struct{}            // closed once the cluster has every record
	early      map[string]bool          // keys beyond cursor that the cluster has
	earlyBytes int                      // total length of those keys
	inflight   map[string]chan struct{} // keys being written; each channel is closed when its write returns
	counts     Counts
}

// Counts is the progress of an import, in keys. It restarts from zero after a crash.
type Counts struct {
	Imported int `json:"imported"` // in the cluster now
	Replaced int `json:"replaced"` // values in the cluster that this node's later write or delete has replaced
	Lost     int `json:"lost"`     // superseded by a later write in the cluster
}

type record struct {
	pos    storage.Cursor
	origin partition.Origin
	value  partition.Record
}

// Config configures an Importer, which knows the node only by the three functions here.
type Config struct {
	Store  *storage.Store
	Intent Intent
	Write  func(context.Context, partition.Op) (partition.Outcome, partition.Info, error) // into the cluster
	Now    func() time.Time                                                               // the trusted wall clock
	Fate   func(p partition.ID, since partition.Version) Fate
	// Timeout is how long a request may wait for the import of its key, or of all keys.
	Timeout time.Duration
	Log     *slog.Logger
}

// New returns an importer, which Run starts. ctx cancels the imports on demand.
func New(ctx context.Context, cfg Config) (*Importer, error) {
	replicas, err := cfg.Store.Replicas(cfg.Intent.From)
	if err != nil {
		return nil, fmt.Errorf("read the data to import: %w", err)
	}
	im := &Importer{
		Config:   cfg,
		replicas: make(map[partition.ID]storage.Replica, len(replicas)),
		ctx:      ctx,
		finished: make(chan struct{}),
		early:    make(map[string]bool),
		inflight: make(map[string]chan struct{}),
	}
	for _, c := range replicas {
		im.replicas[c.Partition] = c
	}
	return im, nil
}

// Run imports everything. Once it has returned nil, the importer writes nothing more. It returns an error only if ctx
// is cancelled or the store fails.
func (im *Importer) Run(ctx context.Context) error {
	for {
		records, err := im.readBatch()
		if err != nil {
			return err
		}
		if len(records) == 0 {
			im.Finish()
			im.wg.Wait()
			return nil
		}
		if err := im.awaitFates(ctx, records); err != nil {
			return err
		}
		if err := im.writeAll(ctx, records); err != nil {
			return err
		}
		im.advance(records)
	}
}

// awaitFates waits until it is decided for each record whether the cluster needs it.
func (im *Importer) awaitFates(ctx context.Context, records []record) error {
	for i := range records {
		for logged := false; !im.applyFate(&records[i]); logged = true {
			if !logged {
				im.Log.Warn("the join waits: this node has old data of a partition whose in-sync replicas are all down; "+
					"start those nodes, or run dht forget --lose-data for them to use the old data", "partition", records[i].pos.Partition)
			}
			if err := clock.SleepWithJitter(ctx, retryInterval); err != nil {
				return err
			}
		}
	}
	return nil
}

// applyFate makes a record that came from this cluster count as new if the cluster has lost its partition. It returns
// false while the Fate is undecided.
func (im *Importer) applyFate(r *record) bool {
	fromThisCluster := r.origin.Cluster == im.Intent.Cluster && r.value.Stamp <= r.origin.Stamp
	if !fromThisCluster || !im.Intent.Announced || im.Intent.Version == 0 {
		return true
	}
	fate := im.Fate(r.pos.Partition, im.Intent.Version)
	if fate == GivenUp {
		r.origin.Stamp = 0
	}
	return fate != Undecided
}

// readBatch returns the next records, or none at the end. It skips the rest of a corrupt replica: no other node has
// this data, and failing would only stop the node at the same place after each restart.
func (im *Importer) readBatch() ([]record, error) {
	for {
		records, at, err := im.scan()
		_, isReplica := im.replicas[at]
		switch isDamaged := errors.Is(err, storage.ErrCorrupt) && isReplica; {
		case err == nil, isDamaged && len(records) > 0:
			return records, nil
		case !isDamaged:
			return nil, fmt.Errorf("read the data to import: %w", err)
		}
		im.Log.Error("part of this node's old data is damaged: it cannot be imported into the cluster, and is lost",
			"partition", at, "after", string(im.cursor.Key), "error", err)
		im.mu.Lock()
		im.cursor = storage.Cursor{Partition: at + 1}
		im.mu.Unlock()
	}
}

// scan returns the next records up to the first error, and the partition in which that occurred.
func (im *Importer) scan() (records []record, at partition.ID, err error) {
	size := 0
	add := func(at storage.Cursor, origin partition.Origin, r partition.Record) bool {
		at.Key = bytes.Clone(at.Key)
		r.Value = bytes.Clone(r.Value)
		records = append(records, record{pos: at, origin: origin, value: r})
		size += len(at.Key) + len(r.Value)
		return len(records) < maxBatchKeys && size < maxBatchBytes
	}
	at, err = im.Store.Scan(im.Intent.From, im.cursor, add)
	return records, at, err
}

func (im *Importer) writeAll(ctx context.Context, records []record) error {
	var wg sync.WaitGroup
	errs := make([]error, min(writers, len(records)))
	for w := range errs {
		wg.Go(func() {
			for i := w; i < len(records) && errs[w] == nil; i += len(errs) {
				errs[w] = im.writeOnce(ctx, records[i])
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// advance moves the cursor past a batch that has been imported.
func (im *Importer) advance(records []record) {
	im.mu.Lock()
	defer im.mu.Unlock()
	im.cursor = records[len(records)-1].pos
	for _, r := range records {
		if im.early[string(r.pos.Key)] {
			delete(im.early, string(r.pos.Key))
			im.earlyBytes -= len(r.pos.Key)
		}
	}
}

// ImportKey imports a key on demand, ahead of the scan, if it has to be imported at all. The error wraps
// partition.ErrUnavailable, because the caller's request has not started. If ctx is cancelled, the write continues in
// the background, since it may have taken effect already.
func (im *Importer) ImportKey(ctx context.Context, key []byte) error {
	p := partition.Of(key, im.Intent.Partitions)
	c, ok := im.replicas[p]
	if !ok {
		return nil
	}
	im.mu.Lock()
	imported := im.isImportedLocked(storage.Cursor{Partition: p, Key: key})
	if !imported {
		im.wg.Add(1)
	}
	im.mu.Unlock()
	if imported {
		return nil
	}
	done := make(chan error, 1)
	key = bytes.Clone(key)
	go func() {
		defer im.wg.Done()
		done <- im.writeKey(c, key)
	}()
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	case <-time.After(im.Timeout):
		err = context.DeadlineExceeded
	}
	if err != nil {
		return fmt.Errorf("%w: this node has not imported the key into the cluster yet: %w",
			partition.ErrUnavailable, err)
	}
	return nil
}

func (im *Importer) writeKey(c storage.Replica, key []byte) error {
	value, found, closer, err := im.Store.Get(c.Slot, key, math.MaxInt)
	if err != nil {
		return fmt.Errorf("read the data to import: %w", err)
	}
	value.Value = bytes.Clone(value.Value)
	if err := closer.Close(); err != nil || !found {
		return err
	}
	r := record{pos: storage.Cursor{Partition: c.Partition, Key: key}, origin: c.Origin, value: value}
	im.applyFate(&r) // if it is undecided, the request fails anyway, and names the nodes that are down
	return im.writeOnce(im.ctx, r)
}

// writeOnce writes a record, unless the cluster has it already. It waits for a concurrent write of the same key.
func (im *Importer) writeOnce(ctx context.Context, r record) error {
	if _, ok := im.op(r); !ok {
		return nil
	}
	key := string(r.pos.Key)
	for {
		im.mu.Lock()
		if im.isImportedLocked(r.pos) {
			im.mu.Unlock()
			return nil
		}
		other := im.inflight[key]
		if other == nil {
			im.inflight[key] = make(chan struct{})
			im.mu.Unlock()
			break
		}
		im.mu.Unlock()
		select {
		case <-other:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	op, outcome, err := im.writeWithRetry(ctx, r)
	im.mu.Lock()
	defer im.mu.Unlock()
	close(im.inflight[key])
	delete(im.inflight, key)
	if err != nil {
		return err
	}
	if !outcome.Failed && outcome.Existed {
		im.counts.Replaced++
	}
	switch {
	case op.Kind != partition.OpImport:
	case outcome.Failed && outcome.Stamp != op.Stamp: // an equal version is from an earlier attempt
		im.counts.Lost++
	default:
		im.counts.Imported++
	}
	if im.earlyBytes < maxEarlyBytes {
		im.early[key] = true
		im.earlyBytes += len(key)
	}
	return nil
}

// isImportedLocked reports whether the cluster has the record at that position.
func (im *Importer) isImportedLocked(at storage.Cursor) bool {
	switch {
	case im.IsFinished() || im.early[string(at.Key)]:
		return true
	case at.Partition != im.cursor.Partition:
		return at.Partition < im.cursor.Partition
	}
	return im.cursor.Key != nil && bytes.Compare(at.Key, im.cursor.Key) <= 0
}

// op returns the operation that imports r. It returns false if r is to be skipped: either the cluster had r before,
// or r is a tombstone or expired, and the cluster cannot have its key.
func (im *Importer) op(r record) (partition.Op, bool) {
	now := partition.Time(im.Now().UnixMicro() + im.Intent.TimeAhead)
	op := partition.ImportOf(r.pos.Key, &r.value, now)
	op.Stamp = min(op.Stamp, im.Intent.Stamp)
	if r.origin.Cluster == im.Intent.Cluster {
		return op, r.value.Stamp > r.origin.Stamp
	}
	return op, op.Kind == partition.OpImport || im.Intent.Deletes
}

// writeWithRetry retries until a primary has executed the write and the outcome is known. That may take long, but does
// not extend the value's life, because each attempt carries the remaining TTL.
func (im *Importer) writeWithRetry(ctx context.Context, r record) (partition.Op, partition.Outcome, error) {
	for {
		op, ok := im.op(r)
		if !ok { // it has expired meanwhile
			return op, partition.Outcome{Failed: true}, nil
		}
		outcome, _, err := im.Write(ctx, op)
		if err == nil {
			return op, outcome, nil
		}
		im.Log.Debug("import a key", "error", err)
		if err := clock.SleepWithJitter(ctx, retryInterval); err != nil {
			return op, partition.Outcome{}, err
		}
	}
}

// Finish records that the cluster has everything. From then on requests import nothing.
func (im *Importer) Finish() {
	im.mu.Lock()
	defer im.mu.Unlock()
	if !im.IsFinished() {
		close(im.finished)
	}
}

func (im *Importer) IsFinished() bool {
	select {
	case <-im.finished:
		return true
	default:
		return false
	}
}

// AwaitAll waits until the cluster has everything. After Config.Timeout it returns partition.ErrUnavailable.
func (im *Importer) AwaitAll(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, im.Timeout)
	defer cancel()
	select {
	case <-im.finished:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: this node is still importing its keys into the cluster: use another node, or wait for the join to finish",
			partition.ErrUnavailable)
	}
}

func (im *Importer) Progress() Counts {
	im.mu.Lock()
	defer im.mu.Unlock()
	return im.counts
}

// Wait waits until no import on demand is in flight.
func (im *Importer) Wait() { im.wg.Wait() }

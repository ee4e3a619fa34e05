package host

import (
	"context"
	"fmt"
	"runtime"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

// committer stores the core's writes by group commit.
//
// An fsync takes 0.3 ms or more, so one fsync for each write would allow at most 3,000 writes a second. Instead, new
// writes queue up while a batch is being stored, and the next batch takes all of them. Each write passes through
// three stages, which form a pipeline:
//
//	core        assigns the write its place in the partition's log; microseconds, under the core's lock
//	sender      sends it to the followers, without waiting for this node's disk
//	committer   stores all queued writes in one batch, with one fsync; the followers do the same meanwhile
//
// Then the committer reports to the core what is durable, and the followers acknowledge what they have. When all
// in-sync replicas have a write, the core responds. So a write takes as long as the slowest replica, not the sum of
// all. For example, 64 clients on 3 nodes make about 300 batches a second, of about 20 writes each.
//
// All stages keep the core's order, so a replica never stores an entry before its predecessor.
type committer struct {
	core       *lockedCore
	store      *storage.Store
	generation storage.Generation
	replicas   *replicas
	keep       func(partition.ID) bool // Config.KeepReplica
	stored     func(bytes int)         // called after each batch
	fail       func(error)             // stops the Host
	woken      chan struct{}           // signalled when the core has writes to store
	tasks      chan func()             // functions submitted by betweenCommits

	// Only run uses these fields.
	// Invariant: between rounds batch, dropped and expiries are empty, unless the store has failed.
	batch    *storage.Batch
	queue    []replica.Write               // not stored yet, in the core's order
	dropped  map[partition.ID]bool         // partitions whose replicas the batch deletes
	expiries []batchedExpiry               // expiries of the values in the batch
	kept     map[partition.ID]storage.Slot // dropped replicas that Config.KeepReplica retains

	watchdog diskWatchdog
	fsyncs   latency.Histogram // latency of batch commits and disk probes
}

const (
	// maxBatchBytes is the size at which a batch is committed before more is added. A replica with a large backlog
	// stores and acknowledges it in steps, so that the other nodes see progress.
	maxBatchBytes = 8 << 20
	// committerReaders is the concurrency of the committer's prefetch. It exceeds readConcurrency, because all of the
	// node's writes wait for these reads.
	committerReaders = 32
	// probeInterval is how often the disk is written to even without clients. Reads from memory would not reveal a
	// hung disk.
	probeInterval = 5 * time.Second
)

func newCommitter(cfg *Config, core *lockedCore, rs *replicas, stored func(bytes int), fail func(error)) *committer {
	return &committer{
		core: core, store: cfg.Store, generation: cfg.Generation, replicas: rs, keep: cfg.KeepReplica,
		stored: stored, fail: fail, woken: make(chan struct{}, 1), tasks: make(chan func()), batch: cfg.Store.NewBatch(),
		dropped: make(map[partition.ID]bool), kept: make(map[partition.ID]storage.Slot),
		watchdog: diskWatchdog{store: cfg.Store, raftStall: cfg.RaftStall},
	}
}

// run stores the core's writes until ctx is done. A failure of the store stops the Host.
func (c *committer) run(ctx context.Context) {
	probe := time.NewTicker(probeInterval)
	defer probe.Stop()

	for ctx.Err() == nil {
		var err error
		select {
		case <-ctx.Done():
		case <-probe.C:
			err = c.probe()
			if err == nil {
				err = c.dropUnkept()
			}
		case task := <-c.tasks:
			task()
		case <-c.woken:
			// Let runnable goroutines add their writes first: 15% more small writes a second.
			runtime.Gosched()
			err = c.storeAll(ctx)
		}
		if err != nil {
			c.fail(fmt.Errorf("store: %w", err))
		}
	}
}

// betweenCommits calls f while no batch is being built or stored. It returns false, without the call, if ctx is done.
func (c *committer) betweenCommits(ctx context.Context, f func()) bool {
	done := make(chan struct{})
	select {
	case c.tasks <- func() { f(); close(done) }:
		<-done
		return true
	case <-ctx.Done():
		return false
	}
}

// probe stores a few bytes, and reports the latency to the core.
func (c *committer) probe() error {
	start := time.Now()
	err := c.watchdog.watch(c.store.Probe)
	took := time.Since(start)
	c.fsyncs.Observe(took)
	c.core.do(func(core *replica.Node, now health.Instant) { core.ReportDiskLatency(took, now) })
	return err
}

func (c *committer) storeAll(ctx context.Context) error {
	for ctx.Err() == nil {
		if err := c.round(); err != nil {
			return err
		}
		if len(c.queue) == 0 {
			break
		}
	}
	return nil
}

// round stores the core's writes, as many as fit in one batch.
func (c *committer) round() error {
	writes := c.core.writes()
	c.prefetch(writes)
	c.queue = append(c.queue, writes...)

	n := 0
	for n < len(c.queue) && (n == 0 || c.batch.Size() < maxBatchBytes) {
		if err := c.add(&c.queue[n]); err != nil {
			return fmt.Errorf("partition %d: %w", c.queue[n].Partition, err)
		}
		n++
	}
	if n == 0 {
		return nil
	}

	if err := c.commit(); err != nil {
		return err
	}
	c.replicas.updateReadAhead(c.queue[:n])
	c.core.do(func(core *replica.Node, now health.Instant) { core.Stored(c.queue[:n], now) })

	clear(c.queue[:n]) // so that their values can be freed
	c.queue = c.queue[n:]
	if len(c.queue) == 0 {
		c.queue = nil
	}
	return nil
}

// prefetch warms the cache concurrently for the few reads that add will make sequentially.
func (c *committer) prefetch(writes []replica.Write) {
	var reads []func()
	for i := range writes {
		w := &writes[i]
		slot := c.replicas.slot(w.Partition)
		if slot == noSlot {
			continue
		}

		if w.Chunk != nil {
			for _, s := range w.Chunk.Values {
				reads = c.store.AppendReads(reads, slot, s)
			}
		}
		for j := range w.Entries {
			reads = c.store.AppendReads(reads, slot, w.Entries[j].State())
		}
	}

	if len(reads) > 1 {
		readConcurrently(len(reads), committerReaders, func(i int) { reads[i]() })
	}
}

// commit makes the batch durable.
func (c *committer) commit() error {
	bytes := c.batch.Size()
	start := time.Now()
	if err := c.watchdog.watch(c.batch.Commit); err != nil {
		return err
	}

	c.fsyncs.Observe(time.Since(start))
	c.stored(bytes)
	c.batch.Reset()
	clear(c.dropped)
	for _, e := range c.expiries {
		e.next.lower(e.expiry)
	}
	c.expiries = c.expiries[:0]
	return nil
}

func (c *committer) add(w *replica.Write) error {
	state := &c.replicas.states[w.Partition]
	if w.Drop {
		c.drop(w.Partition, state)
		return nil
	}

	slot, err := c.slotFor(w.Partition, state)
	if err != nil {
		return err
	}

	c.journal(slot, w)
	if w.Chunk != nil {
		if w.Chunk.Head != nil {
			c.batch.BeginTransfer(slot, w.Chunk.Head)
		}
		for _, s := range w.Chunk.Values {
			c.batch.Put(slot, s)
			c.addExpiry(state, s.Key, s.Expires)
		}
		c.batch.SetMissing(slot, w.Missing)
	}

	c.batch.AppendAll(slot, w.Entries, w.Commit)
	for i := range w.Entries {
		c.addExpiry(state, w.Entries[i].Key, w.Entries[i].Expires)
	}
	if w.Chunk == nil && len(w.Entries) == 0 {
		c.batch.SetCommit(slot, w.Commit)
	}

	if w.Keep != replica.KeepNothing {
		c.batch.Compact(slot, w.Trim, w.Keep == replica.KeepPinned)
	} else if w.Trim > 0 {
		c.batch.Trim(slot, w.Trim)
	}
	return nil
}

// batchedExpiry is the expiry of a value in the batch. The committer lowers the replica's nextExpiry only after the
// commit, because an earlier scan by the expirer would miss the value.
type batchedExpiry struct {
	next   *nextExpiry // the bound to lower after the commit
	expiry partition.Time
}

// addExpiry records the expiry of a value in the batch; 0 means none. While expired receipts are being swept, it also
// records each intent or receipt key as rewritten, so that the sweep does not delete the new record.
func (c *committer) addExpiry(state *replicaState, key []byte, expiry partition.Time) {
	if state.rewritten != nil && txn.IsHidden(key) {
		state.rewritten[string(key)] = true
	}

	switch {
	case expiry == 0:
	case txn.IsHidden(key):
		c.expiries = append(c.expiries, batchedExpiry{&state.nextReceipt, expiry})
	default:
		c.expiries = append(c.expiries, batchedExpiry{&state.nextExpiry, expiry}, batchedExpiry{&state.nextStale, expiry})
	}
}

// drop deletes a replica, unless Config.KeepReplica retains it.
func (c *committer) drop(id partition.ID, state *replicaState) {
	slot := storage.Slot(state.slot.Swap(0))
	switch {
	case slot == noSlot:
	case c.keep != nil && c.keep(id):
		c.kept[id] = slot
	default:
		c.batch.Drop(c.generation, id, slot)
		c.dropped[id] = true
	}
}

// dropUnkept deletes the replicas that Config.KeepReplica no longer retains, for example because the node is no longer
// leaving the cluster.
func (c *committer) dropUnkept() error {
	before := len(c.kept)
	for id, slot := range c.kept {
		if !c.keep(id) {
			delete(c.kept, id)
			c.batch.Drop(c.generation, id, slot)
		}
	}
	if len(c.kept) == before {
		return nil
	}
	return c.commit()
}

// slotFor returns the slot of a partition's replica, and creates an empty replica if there is none. The deletion of
// an earlier replica of that partition must be committed first.
func (c *committer) slotFor(id partition.ID, state *replicaState) (storage.Slot, error) {
	existing := storage.Slot(state.slot.Load())
	if existing != 0 {
		return existing, nil
	}

	if old, ok := c.kept[id]; ok {
		delete(c.kept, id)
		c.batch.Drop(c.generation, id, old)
		c.dropped[id] = true
	}
	if c.dropped[id] {
		if err := c.commit(); err != nil {
			return 0, err
		}
	}

	var slot storage.Slot
	err := c.watchdog.watch(func() (err error) {
		slot, err = c.store.Create(c.generation, id)
		return err
	})
	if err != nil {
		return 0, err
	}

	state.slot.Store(uint64(slot))
	return slot, nil
}

package host

import (
	"errors"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// Many small operations cost much less together than one by one. All operations for one node travel in one
// frame. There they pass through the core together, under one lock, and the committer stores them with one
// fsync:
//
//	router.Router.Batch -> for each primary one frame -> batch -> readTogether, writeTogether
//
// Nothing else differs. Each write has its own operation ID and its own outcome. If an operation fails,
// because the connection broke or its partition has moved, it is tried again alone, like a single operation.
// Writes that must wait for the disk before the core accepts them, such as deletes, pass through the core as
// a second group, so they do not delay the others. A renewal may wait for memory, and runs alone.

// diskReads is how many reads of a batch wait for the disk at the same time.
const diskReads = 8

// batch makes one attempt at operations for which this node is the primary.
func (pr *primary) batch(by rpc.Caller, at *router.Routes, batch *rpc.Batch) {
	var running sync.WaitGroup
	space := new(rpc.ValueBudget)
	alone := func(q *partition.Request) {
		running.Go(func() {
			if q.Read {
				q.Result, q.Err = pr.read(by, at, q.Op.Key, rpc.MaxBatchedValue)
				space.Keep(&q.Result)
			} else {
				q.Outcome, q.Err = pr.write(by, at, &q.Op)
			}
		})
	}
	var reads, writes, afterReading []*partition.Request
	inMemory := pr.cfg.Store.InMemory()
	for _, q := range batch.Requests {
		switch {
		case q.Read:
			reads = append(reads, q)
		case q.Op.Kind == partition.OpRenew:
			alone(q)
		case !inMemory && q.Op.NeedsRecord():
			afterReading = append(afterReading, q)
		default:
			writes = append(writes, q)
		}
	}
	if inMemory {
		pr.readTogether(at, reads, space, alone)
	} else {
		for some := range slices.Chunk(reads, 1+len(reads)/diskReads) {
			running.Go(func() { pr.readTogether(at, some, space, alone) })
		}
	}
	if len(afterReading) > 0 {
		running.Go(func() { pr.writeTogether(by, at, afterReading, diskReads, alone) })
	}
	pr.writeTogether(by, at, writes, 1, alone)
	running.Wait()
}

// readTogether is read for many reads that need not wait. It passes all other reads to alone.
func (pr *primary) readTogether(at *router.Routes, reads []*partition.Request, space *rpc.ValueBudget, alone func(*partition.Request)) {
	if len(reads) == 0 {
		return
	}
	size := 0
	for _, q := range reads {
		q.Result, q.Err = pr.get(at.PartitionOf(q.Op.Key), q.Op.Key, rpc.MaxBatchedValue)
		space.Fit(&q.Result)
		size += len(q.Result.Record.Value)
	}
	now := pr.core.clock() // as in checkRead
	ended := pr.core.look(func(core *replica.Node) error {
		for _, q := range reads {
			if p := at.PartitionOf(q.Op.Key); q.Err == nil {
				q.Err = core.CheckRead(p, at.Table[p].Term, q.Op.Key, now)
			}
		}
		return nil
	})
	values := make([]byte, 0, size)
	for _, q := range reads {
		if ended == nil && q.Err == nil && pr.time.setTTL(&q.Result) == nil {
			values = q.Result.Detach(values)
		} else {
			q.Result.Close()
			alone(q)
		}
	}
}

// writeTogether is write for many operations. So many readers read their present records, and then the core
// gets all operations under one lock.
func (pr *primary) writeTogether(
	by rpc.Caller, at *router.Routes, writes []*partition.Request, readers int, alone func(*partition.Request),
) {
	if len(writes) == 0 {
		return
	}
	seen := make([]replica.Seen, len(writes))
	read := func(first int) {
		for i := first; i < len(writes); i += readers {
			q := writes[i]
			p := at.PartitionOf(q.Op.Key)
			if q.Err = pr.checkServed(p); q.Err == nil && (q.Op.NeedsRecord() || q.Op.TTL != 0) { // with a TTL for Entry.Ended
				seen[i], q.Err = pr.readForWrite(p, &q.Op)
			}
		}
	}
	var reading sync.WaitGroup
	for first := 1; first < min(readers, len(writes)); first++ {
		reading.Go(func() { read(first) })
	}
	read(0)
	reading.Wait()
	var answered sync.WaitGroup
	waiters := make([]*waiter, len(writes))
	now, wall := pr.core.clock(), pr.core.wall()
	pr.core.mu.Lock()
	for i, q := range writes {
		if q.Err == nil {
			p := at.PartitionOf(q.Op.Key)
			waiters[i], q.Outcome, q.Err = pr.core.proposeLocked(by, p, &q.Op, seen[i], now, wall, &answered)
		}
	}
	pr.core.dispatchLocked()
	pr.core.mu.Unlock()
	for _, q := range writes {
		if errors.Is(q.Err, replica.ErrNeedRecord) || errors.Is(q.Err, replica.ErrExpired) {
			alone(q)
		}
	}
	answered.Wait()
	for i, q := range writes {
		if w := waiters[i]; w != nil {
			q.Outcome, q.Err = w.answer.Outcome, w.answer.Err
		}
	}
}

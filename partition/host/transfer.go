package host

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/ask"
	"pipelinedht/partition/replica"
)

// chunkBytes is the usual size of a chunk. While the node has clients, most chunks are smaller
// (moveChunkBytes): see chunkLimit.
const chunkBytes = 256 << 10

// transfers reads from the store what other copies lack, chunk by chunk. The core sends the chunks.
//
// There are two kinds of transfers. A transfer that clients may wait for, such as the recovery after a
// failure, goes as fast as it can. A move gives way to clients (see below).
type transfers struct {
	*copies
	clients *clients
	totals  *totals

	moves  *queue[replica.Job] // read by one goroutine, so that chunks of moves are read one after the other
	urgent *queue[replica.Job] // transfers that clients may wait for

	mu   sync.Mutex           // guards open, and transfer.sent
	open map[uint64]*transfer // those with more chunks to send, by number; only its goroutine changes a transfer
}

// add queues a reading that the core asks for. The core limits how many there can be: a few transfers a node,
// and a few jobs a partition.
func (ts *transfers) add(job replica.Job) {
	if job.Whole || job.Kind == replica.JobKeys || job.Kind == replica.JobLog {
		ts.urgent.push(job)
	} else {
		ts.moves.push(job)
	}
}

func (ts *transfers) runMoves(ctx context.Context)  { ts.run(ctx, ts.moves) }
func (ts *transfers) runUrgent(ctx context.Context) { ts.run(ctx, ts.urgent) }

// run does the jobs of a queue.
func (ts *transfers) run(ctx context.Context, q *queue[replica.Job]) {
	for job := range q.all(ctx) {
		switch job.Kind {
		case replica.JobTransfer:
			ts.sendNext(ctx, &transfer{job: job, began: time.Now()})
		case replica.JobNextChunk:
			if t := ts.find(job.Transfer); t != nil {
				ts.sendNext(ctx, t)
			}
		case replica.JobCancel:
			if t := ts.find(job.Transfer); t != nil {
				ts.end(t)
			}
		case replica.JobKeys:
			records, err := ts.readLog(&job)
			ts.core.jobDone(job, replica.JobResult{Keys: keysOf(records, nil), Err: err})
		case replica.JobLog:
			records, err := ts.readLog(&job)
			ts.core.jobDone(job, replica.JobResult{Records: records, Err: err})
		}
	}
}

// readLog reads the log of this node's copy after job.After (zero: all of it). It is empty if there is no
// copy.
func (ts *transfers) readLog(job *replica.Job) ([]partition.LogRecord, error) {
	view := ts.view(job.Partition)
	records, err := view.logAfter(job.After.Seq)
	err = errors.Join(err, view.Close())
	if err != nil {
		ts.retire(job.Partition, view.slot, err)
		ts.cfg.Logger.Error("cannot read the log of a replica", "partition", job.Partition, "error", err)
	}
	return records, err
}

// sendNext makes the next chunk of a transfer and gives it to the core, which sends it.
func (ts *transfers) sendNext(ctx context.Context, t *transfer) {
	limit, givesWay := t.chunkLimit(ts.clients.active())
	chunk, err := t.next(ts.copies, limit)
	if err != nil {
		ts.retire(t.job.Partition, t.view.slot, err)
		err = fmt.Errorf("transfer of partition %d: %w", t.job.Partition, err)
		ts.cfg.Logger.Warn("cannot build a transfer", "partition", t.job.Partition, "to", t.job.To, "error", err)
	} else {
		chunk.GiveWay = givesWay
		ts.totals.transferKeys.Add(int64(len(chunk.Values)))
		ts.totals.transferBytes.Add(int64(chunkSize(chunk)))
	}
	if err != nil || chunk.Last {
		ts.end(t)
	} else {
		ts.keepOpen(t, chunk)
	}
	ts.core.jobDone(t.job, replica.JobResult{Chunk: chunk, Err: err})
	if givesWay && !ts.hasUrgent() {
		giveWay(ctx, busyPauses)
	}
}

// find returns an open transfer.
func (ts *transfers) find(number uint64) *transfer {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.open[number]
}

// keepOpen notes that t has sent a chunk, and that more chunks will follow.
func (ts *transfers) keepOpen(t *transfer, chunk *replica.Chunk) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.open[t.job.Transfer] = t
	t.sent.Chunks++
	t.sent.Keys += int64(len(chunk.Values))
	t.sent.Bytes += int64(chunkSize(chunk))
}

// hasUrgent reports whether writes wait for one of the moves. One goroutine reads all moves.
func (ts *transfers) hasUrgent() bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range ts.open {
		if t.job.Urgent {
			return true
		}
	}
	return false
}

// end forgets a transfer that is complete, failed or cancelled.
func (ts *transfers) end(t *transfer) {
	ts.mu.Lock()
	delete(ts.open, t.job.Transfer)
	ts.mu.Unlock()
	if err := t.view.Close(); err != nil {
		ts.cfg.Logger.Error("cannot close the view of a transfer", "partition", t.job.Partition, "error", err)
	}
}

// status lists the open transfers, oldest first.
func (ts *transfers) status(m *partition.Map) []TransferStatus {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	list := make([]TransferStatus, 0, len(ts.open))
	for _, number := range slices.Sorted(maps.Keys(ts.open)) {
		t := ts.open[number]
		s := t.sent
		peer, _ := m.Peer(t.job.To)
		s.Partition, s.To, s.Snapshot, s.Age = t.job.Partition, peer.Name, t.job.Reset, time.Since(t.began)
		list = append(list, s)
	}
	return list
}

// close gives the store's views back. The goroutines have ended.
func (ts *transfers) close() error {
	var errs []error
	for _, t := range ts.open {
		errs = append(errs, t.view.Close())
	}
	clear(ts.open)
	return errors.Join(errs...)
}

// transfer brings a copy on another node up to date. It sends the whole copy (a snapshot), or only what the
// other copy lacks (a delta): log records and the present values of their keys. All chunks are read at the
// same moment of the store.
type transfer struct {
	job   replica.Job // the job that began it
	view  copyView
	index int // of the next chunk

	after []byte   // of a snapshot: the last key sent
	keys  [][]byte // of a delta: the keys whose values must still be sent

	began time.Time
	sent  TransferStatus // only Chunks, Keys and Bytes; guarded by transfers.mu
}

// chunkLimit returns how many bytes the next chunk may have, and whether it gives way to clients, if there
// are any.
func (t *transfer) chunkLimit(clients bool) (bytes int, givesWay bool) {
	switch {
	case t.job.Whole: // in recovery
		return math.MaxInt, false
	case clients && !t.job.Urgent: // urgent: the partition refuses writes until it has this copy
		return moveChunkBytes, true
	}
	return chunkBytes, false
}

// Moves give way to clients.
//
// A *move* brings a copy to the node where the map wants it, after a join for example. No client waits for
// it. At full speed, moves would keep all processors busy for seconds. An operation would wait behind chunks
// of 256 KiB on the sending and on the receiving node. So while the sending node has clients, its chunks are
// small. It reads one at a time, and the receiving node stores one at a time, with a pause after each:
//
//	sender    one goroutine reads a chunk of 64 KiB      about 0.1 ms
//	sender    pause                                      5 ms; up to 20 ms while the processors are busy
//	receiver  stores it together with other writes       about 0.3 ms
//	receiver  pause                                      5 ms
//
// So a node sends and receives 12 MB/s at most, and an operation waits for one small piece of work. Without
// clients there are no pauses. `dht backup` gives way in the same way (backups.answer).
const (
	moveChunkBytes = ask.PieceBytes // of a chunk that gives way
	movePause      = 5 * time.Millisecond
	// busyPauses is how many pauses a sender makes while the processors are busy. It sees that when a pause
	// ends late, because then the goroutines for clients have also waited for a processor.
	busyPauses = 4
	lateWake   = 200 * time.Microsecond
)

// giveWay pauses once, and up to most times while the processors are busy.
func giveWay(ctx context.Context, most int) {
	for range most {
		begun := time.Now()
		select {
		case <-time.After(movePause):
		case <-ctx.Done():
			return
		}
		if time.Since(begun) < movePause+lateWake {
			return
		}
	}
}

const (
	// maxArrived is how many chunks may wait at a receiver, half a second's worth. Above it, for example with
	// many senders, there is no pause, because a sender treats a chunk as lost if it is not acknowledged
	// within a second.
	maxArrived = 100
	// maxArrivedBytes limits the bytes of these chunks. Chunks above it are lost, and sent again.
	maxArrivedBytes = 128 << 20
)

// arrivals are the chunks of copies that move to this node and give way to its clients. They wait until they
// are stored.
type arrivals struct {
	core    *lockedCore
	queue   *queue[arrivedChunk]
	waiting atomic.Int64 // bytes of the chunks in queue
}

// arrivedChunk is a chunk from another node that waits to be stored.
type arrivedChunk struct {
	from  partition.NodeID
	inc   partition.Incarnation
	chunk *replica.Chunk
	bytes int64
}

// add puts a chunk into the queue.
func (as *arrivals) add(a arrivedChunk) {
	if as.waiting.Add(a.bytes) > maxArrivedBytes {
		as.waiting.Add(-a.bytes)
		return
	}
	as.queue.push(a)
}

// run passes the chunks to the core, slowly.
func (as *arrivals) run(ctx context.Context) {
	for a := range as.queue.all(ctx) {
		as.core.do(func(core *replica.Node, now time.Duration) { core.Receive(a.from, a.inc, a.chunk, now) })
		as.waiting.Add(-a.bytes)
		if as.queue.len() <= maxArrived {
			giveWay(ctx, 1)
		}
	}
}

package host

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

const chunkBytes = 256 << 10

// transfers reads the data that replicas on other nodes lack from the store, chunk by chunk. The core sends the chunks.
//
// A transfer that clients may be waiting for, such as the recovery after a failover, runs at full speed. Other
// transfers are background work, and wait for the pacer before each chunk. The core starts a chunk's timeout only after
// the chunk has been read, so throttling never makes a chunk count as lost.
type transfers struct {
	store    *storage.Store
	replicas *replicas
	jobDone  func(replica.Job, replica.JobResult)
	logger   *slog.Logger
	pacer    *pacer
	totals   *totals

	chunkBytes int

	chunked  *queue[replica.Job] // jobs of transfers with several chunks
	recovery *queue[replica.Job] // recovery jobs, which need a single read each

	mu   sync.Mutex                 // guards open, and transferReader.sent
	open map[uint64]*transferReader // in progress, by ID; only its own goroutine changes a transfer
}

// add queues a job from the core. The core limits the jobs to a few transfers per node and a few jobs per partition.
func (ts *transfers) add(job replica.Job) {
	if job.SingleChunk || job.Kind == replica.JobKeys || job.Kind == replica.JobLog || job.Kind == replica.JobIntents {
		ts.recovery.push(job)
	} else {
		ts.chunked.push(job)
	}
}

// runRecovery reads the log records, keys, intents and single-chunk transfers that the core requests, for example after
// a failover. These reads are not throttled. It returns when ctx is done.
func (ts *transfers) runRecovery(ctx context.Context) {
	for job := range ts.recovery.all(ctx) {
		switch job.Kind {
		case replica.JobTransfer:
			t := &transferReader{job: job}
			ts.sendNext(ctx, t, math.MaxInt)
			ts.end(t)
		case replica.JobKeys:
			records, err := ts.readLog(&job)
			ts.jobDone(job, replica.JobResult{Keys: keysOf(records, nil), Err: err})
		case replica.JobLog:
			records, err := ts.readLog(&job)
			ts.jobDone(job, replica.JobResult{Records: records, Err: err})
		case replica.JobIntents:
			intents, err := ts.readIntents(job.Partition)
			ts.jobDone(job, replica.JobResult{Intents: intents, Err: err})
		}
	}
}

// runChunked runs each transfer in its own goroutine, so that a throttled transfer cannot delay an urgent transfer. It
// returns when ctx is done and all of the goroutines have exited.
func (ts *transfers) runChunked(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()

	for job := range ts.chunked.all(ctx) {
		if job.Kind == replica.JobTransfer {
			ctx, cancel := context.WithCancel(ctx)
			t := &transferReader{job: job, start: time.Now(), steps: newQueue[replica.Job](), cancel: cancel}
			ts.mu.Lock()
			ts.open[job.Transfer] = t
			ts.mu.Unlock()
			running.Go(func() { ts.send(ctx, t) })
		}

		t := ts.find(job.Transfer)
		switch {
		case t == nil:
		case job.Kind == replica.JobCancel:
			t.cancel()
		default:
			t.steps.push(job)
		}
	}
}

// send reads a chunk whenever the core requests one, until the transfer completes, fails or is cancelled.
func (ts *transfers) send(ctx context.Context, t *transferReader) {
	defer ts.end(t)
	defer t.cancel()

	for step := range t.steps.all(ctx) {
		isPaced := !t.job.Urgent && !step.Urgent
		if isPaced {
			ts.pacer.wait(ctx, transferWork)
		}
		if ctx.Err() != nil {
			return
		}

		bytes, more := ts.sendNext(ctx, t, ts.chunkBytes)
		if isPaced {
			ts.pacer.charge(bytes, transferWork)
		}
		if !more {
			return
		}
	}
}

// readLog reads the replica's log after job.After, or all of it if that is zero. Without a replica the log is empty.
func (ts *transfers) readLog(job *replica.Job) ([]partition.LogRecord, error) {
	view := ts.replicas.view(job.Partition)
	records, err := view.logAfter(job.After.Seq)
	err = errors.Join(err, view.Close())
	if err != nil {
		ts.replicas.reportCorruption(job.Partition, view.slot, err)
		ts.logger.Error("cannot read the log of a replica", "partition", job.Partition, "error", err)
	}
	return records, err
}

// readIntents reads a replica's intents. On corruption, it reports the replica and returns the readable intents without
// an error. The report makes the primary step down, unless it has the only in-sync replica. In that case the primary
// must keep serving, or its intact keys would be unavailable too.
func (ts *transfers) readIntents(p partition.ID) ([]partition.KeyState, error) {
	view := ts.replicas.view(p)
	view.hidden = true
	view.from = []byte(txn.IntentPrefix)
	view.to = []byte(txn.ReceiptPrefix)

	intents, _, err := view.next(nil, func(int, int) bool { return true })
	err = errors.Join(err, view.Close())
	switch {
	case errors.Is(err, storage.ErrCorrupt):
		ts.replicas.reportCorruption(p, view.slot, err)
		ts.logger.Error("a replica's pending transaction writes (intents) are corrupt: without another replica, "+
			"an unfinished transaction may be left half applied",
			"partition", p, "error", err)
		return intents, nil
	case err != nil:
		ts.logger.Error("cannot read a replica's pending transaction writes (intents)", "partition", p, "error", err)
	}
	return intents, err
}

// sendNext builds the next chunk of a transfer and gives it to the core, which sends it. It returns the chunk's size,
// and whether more chunks follow.
func (ts *transfers) sendNext(ctx context.Context, t *transferReader, limit int) (bytes int, more bool) {
	chunk, err := t.next(ts.replicas, limit)
	if err == nil && t.job.MustVerify(chunk) {
		err = t.verifyRest(ctx, ts.replicas)
	}
	if ctx.Err() != nil {
		return 0, false
	}

	if err != nil {
		ts.replicas.reportCorruption(t.job.Partition, t.view.slot, err)
		err = fmt.Errorf("transfer of partition %d: %w", t.job.Partition, err)
		ts.logger.Warn("cannot read the data for a replica transfer", "partition", t.job.Partition, "to", t.job.To, "error", err)
	} else {
		bytes = chunkSize(chunk)
		more = !chunk.Last
		ts.count(t, len(chunk.Values), bytes)
	}

	ts.jobDone(t.job, replica.JobResult{Chunk: chunk, Err: err})
	return bytes, more
}

func (ts *transfers) find(id uint64) *transferReader {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	return ts.open[id]
}

// count records that t has sent a chunk.
func (ts *transfers) count(t *transferReader, keys, bytes int) {
	ts.totals.transferKeys.Add(int64(keys))
	ts.totals.transferBytes.Add(int64(bytes))

	total := t.sent.Total
	if t.snapshot && total == 0 && t.view.slot != noSlot {
		allKeys, allBytes := ts.store.Usage(t.view.slot)
		total = allBytes + allKeys*recordOverhead
	}

	ts.mu.Lock()
	defer ts.mu.Unlock()
	t.sent.Snapshot = t.snapshot
	t.sent.Chunks++
	t.sent.Keys += int64(keys)
	t.sent.Bytes += int64(bytes)
	if t.snapshot {
		t.sent.Total = max(total, t.sent.Bytes)
	}
}

// end releases a transfer that has completed, failed or been cancelled.
func (ts *transfers) end(t *transferReader) {
	ts.mu.Lock()
	delete(ts.open, t.job.Transfer)
	ts.mu.Unlock()
	if err := t.view.Close(); err != nil {
		ts.logger.Error("cannot close the snapshot of a replica transfer", "partition", t.job.Partition, "error", err)
	}
}

// status lists the open transfers, oldest first.
func (ts *transfers) status(m *partition.Map) []TransferStatus {
	ts.mu.Lock()
	defer ts.mu.Unlock()

	list := make([]TransferStatus, 0, len(ts.open))
	for _, id := range slices.Sorted(maps.Keys(ts.open)) {
		t := ts.open[id]
		s := t.sent
		peer, _ := m.Peer(t.job.To)
		s.Partition = t.job.Partition
		s.To = peer.Name
		s.Age = time.Since(t.start)
		list = append(list, s)
	}
	return list
}

// transferReader reads the chunks of one transfer from a single view. A snapshot transfer contains the whole replica. A
// delta contains only the log records that the receiver lacks, and the current values of their keys.
type transferReader struct {
	job   replica.Job // the job that started the transfer
	view  replicaView
	index int // index of the next chunk
	cursor

	steps  *queue[replica.Job] // one for each chunk that the core requests
	cancel context.CancelFunc

	start time.Time
	sent  TransferStatus // only the counters; status fills in the rest. Guarded by transfers.mu
}

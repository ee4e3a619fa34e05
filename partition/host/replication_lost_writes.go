package host

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/txn"
)

const (
	rescueConcurrency = 16
	// rescueBatch is the number of lost records that are rewritten between two checkpoints. Up to that many may be
	// written again after a restart.
	rescueBatch = 4 * rescueConcurrency
)

// rescuer rewrites acknowledged writes that only this node still has, because another node was started from an old data
// directory. Package replica detects the rollback and requests the rescue.
//
// The rescuer reads the local replica in chunks, like a transfer, and writes the records to the partition as imports,
// which keep their timestamps. The local replica does not change until the rescue is done. After a restart, the core
// therefore requests the rescue again, and it resumes from a stored checkpoint.
type rescuer struct {
	replicas  *replicas
	ttlNow    func() (partition.Time, error)
	write     func(context.Context, partition.Op) (partition.Outcome, partition.Info, error)
	session   func(context.Context) (*router.Session, error)
	jobDone   func(replica.Job, replica.JobResult)
	logger    *slog.Logger
	jobs      *queue[replica.Job] // one for each replica
	rollbacks *queue[time.Time]   // times at which rollbacks were detected

	// For the status:
	rollbackAt atomic.Pointer[time.Time]
	rewritten  atomic.Int64 // number of rescued partitions

	// Since the last report to the operator:
	partitions int
	keys       atomic.Int64
	superseded atomic.Int64 // keys for which the cluster has a later write, which stays
}

// reportRollbacks logs each time that the cluster is found to have lost acknowledged writes, even if this node has
// nothing to rewrite.
func (r *rescuer) reportRollbacks(ctx context.Context) {
	for at := range r.rollbacks.all(ctx) {
		r.rollbackAt.Store(&at)
		r.logger.Error("the cluster went back in time (disk rollback): it lacks acknowledged writes that this node has. " +
			"Another node must have started with an old data directory, such as a restored disk image. " +
			"This node is restoring the lost writes, without overwriting later ones")
	}
}

// run rewrites the lost writes of one replica at a time, and logs a summary whenever the queue is empty.
func (r *rescuer) run(ctx context.Context) {
	for job := range r.jobs.all(ctx) {
		r.rewritten.Add(1)
		r.partitions++
		if err := r.rescue(ctx, &job); err != nil {
			if ctx.Err() != nil {
				return
			}
			r.logger.Error("some lost writes cannot be restored, because part of this node's replica cannot be read",
				"partition", job.Partition, "error", err)
		}

		r.jobDone(job, replica.JobResult{})
		if r.jobs.len() == 0 {
			r.logger.Warn("the lost writes have been restored", "partitions", r.partitions, "keys", r.keys.Swap(0),
				"of_these_written_later", r.superseded.Swap(0))
			r.partitions = 0
		}
	}
}

// rescue rewrites the records that a replica changed after log entry job.After. If the job calls for a snapshot, it
// rewrites all records.
func (r *rescuer) rescue(ctx context.Context, job *replica.Job) error {
	t := &transferReader{job: *job}
	defer t.view.Close() // the view was only read

	var backoff router.Backoff
	now, err := r.ttlNow()
	for err != nil {
		if !backoff.Wait(ctx, nil) {
			return err
		}
		now, err = r.ttlNow()
	}

	chunk, err := t.next(r.replicas, chunkBytes)
	if err != nil {
		return err
	}
	checkpoint := r.loadCheckpoint(job.Partition, t.view.slot, &chunk.Head.Position, job.PrimaryLog)
	if checkpoint.Done {
		return nil
	}

	for {
		err = r.rescueChunk(ctx, chunk, &checkpoint, now)
		if err != nil {
			return err
		}
		if chunk.Last {
			break
		}
		chunk, err = t.next(r.replicas, chunkBytes)
		if err != nil {
			return err
		}
	}

	checkpoint.UpTo = nil
	checkpoint.Done = true
	r.saveCheckpoint(job.Partition, &checkpoint)
	return nil
}

// rescueChunk rewrites the chunk's records that follow the checkpoint, and advances the checkpoint. It writes the
// deletes first, then the user keys in ascending order. It fails only when ctx is done.
func (r *rescuer) rescueChunk(ctx context.Context, chunk *replica.Chunk, checkpoint *rescueCheckpoint, now partition.Time) error {
	if chunk.Head != nil && checkpoint.UpTo == nil {
		err := forEachParallel(ctx, rescueConcurrency, deletesOf(chunk.Head.Records), r.writeWithRetry)
		if err != nil {
			return err
		}
	}

	var imports []partition.Op
	var hidden []partition.KeyState
	for _, s := range chunk.Values {
		switch {
		case !s.Found:
		case txn.IsHidden(s.Key):
			hidden = append(hidden, s)
		case bytes.Compare(s.Key, checkpoint.UpTo) > 0:
			imports = append(imports, partition.ImportOf(s.Key, &s.Record, now))
		}
	}

	for batch := range slices.Chunk(imports, rescueBatch) {
		err := forEachParallel(ctx, rescueConcurrency, batch, r.writeWithRetry)
		if err != nil {
			return err
		}
		checkpoint.UpTo = batch[len(batch)-1].Key
		r.saveCheckpoint(chunk.Partition, checkpoint)
	}
	return r.rescueReceipts(ctx, chunk.Partition, hidden)
}

// rescueReceipts rewrites the transaction receipts among the hidden records. It skips intents, which would lock their
// keys again. It fails only when ctx is done.
func (r *rescuer) rescueReceipts(ctx context.Context, p partition.ID, hidden []partition.KeyState) error {
	return forEachParallel(ctx, rescueConcurrency, hidden, func(ctx context.Context, s partition.KeyState) error {
		var backoff router.Backoff
		for {
			session, err := r.session(ctx)
			if err == nil {
				err = txn.RescueReceipt(session, p, s.Key, &s.Record)
			}
			if err == nil {
				return nil
			}

			if !backoff.Wait(ctx, nil) {
				return ctx.Err()
			}
		}
	})
}

// deletesOf returns a delete operation, with the original timestamp, for each user key whose last log record is a
// delete.
func deletesOf(records []partition.LogRecord) (ops []partition.Op) {
	last := make(map[string]*partition.LogRecord)
	for i := range records {
		last[string(records[i].Key)] = &records[i]
	}
	for _, rec := range last {
		if rec.Kind == partition.EntryDelete && !txn.IsHidden(rec.Key) {
			ops = append(ops, partition.Op{Kind: partition.OpImportDelete, Key: rec.Key, Timestamp: rec.Timestamp})
		}
	}
	return ops
}

// writeWithRetry retries a write until its outcome is known. It fails only when ctx is done.
func (r *rescuer) writeWithRetry(ctx context.Context, op partition.Op) error {
	var backoff router.Backoff
	out, _, err := r.write(ctx, op)
	for err != nil {
		if !backoff.Wait(ctx, nil) {
			return ctx.Err()
		}
		out, _, err = r.write(ctx, op)
	}

	r.keys.Add(1)
	if out.Failed {
		r.superseded.Add(1)
	}
	return nil
}

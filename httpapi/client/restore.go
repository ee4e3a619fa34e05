package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"strings"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record"
)

// Restoring configures Restore. The zero value restores all keys, except those that have a later version.
type Restoring struct {
	Prefix string // only keys that start with it
	// Overwrite writes a key even if it has a later version.
	Overwrite bool
	// DryRun compares the keys with the cluster, and writes nothing.
	DryRun bool
	// Parallel writes to all primaries at once, and yields the results in any order. A backup holds one partition
	// after the other, so Restore then reads ahead into temporary files in os.TempDir. They take at most 5 % of
	// its free space, and at most 4 GiB. Too little space only slows the restore down.
	Parallel bool
}

// errStop aborts the reading of a backup when the caller stops iterating.
var errStop = errors.New("stopped")

// Operations yields the operations that restore the backup. TTLs are reduced by the age of the backup, and values
// that have expired since are skipped. An error ends the sequence.
func (b *OpenedBackup) Operations(opts Restoring) iter.Seq2[record.Operation, error] {
	return func(yield func(record.Operation, error) bool) {
		err := b.source.Records(func(line []byte, snapshot *marker) error {
			r, err := record.Parse(line)
			if err != nil {
				return err
			}
			if o, wanted := opts.operation(r, snapshot); wanted && !yield(o, nil) {
				return errStop
			}
			return nil
		})
		if err != nil && err != errStop {
			yield(record.Operation{}, err)
		}
	}
}

// operation returns the operation that restores a record, and whether it is wanted.
func (opts *Restoring) operation(r record.Record, snapshot *marker) (o record.Operation, wanted bool) {
	o = record.Operation{Record: r, Op: "restore"}
	if opts.Overwrite {
		o.Op = "put"
	}
	if r.TTL != 0 {
		o.TTL -= max(0, time.Since(*snapshot.Time))
	}
	return o, strings.HasPrefix(r.Key, opts.Prefix) && (r.TTL == 0 || o.TTL > 0)
}

// Restore writes the records of a backup into the cluster and, like Batch, yields a result for each key. Results
// come in the order of Operations, except that a key that has to be retried comes later. Their Status is:
//
//   - 200 if the key was written or, in a dry run, would be.
//   - 412 if the key has a later version, which is kept.
//   - 304, only in a dry run, if the key has the same version as in the backup.
//
// If a node fails, Restore continues through another one. An error ends the sequence. Keys that were restored by
// then stay, and it is safe to call Restore again.
func (c *Client) Restore(ctx context.Context, b *OpenedBackup, opts Restoring) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		clone := *c
		clone.background = true
		restore := clone.restoreInOrder
		if opts.Parallel {
			restore = clone.restoreInParallel
		}
		err := restore(withoutIdempotencyKey(ctx), b, opts, func(results []record.Answer) error {
			for _, a := range results {
				if !yield(a, nil) {
					return errStop
				}
			}
			return nil
		})
		if err != nil && err != errStop {
			yield(record.Answer{}, err)
		}
	}
}

// restoreInOrder restores through one node at a time. It stops at the first error from report.
func (c *Client) restoreInOrder(ctx context.Context, b *OpenedBackup, opts Restoring, report func([]record.Answer) error) error {
	forked, err := c.discover(ctx)
	if err != nil {
		return err
	}
	stream := restoreStream{Restoring: opts, retrier: forked.longRetrier()}
	send := func() error {
		results, err := stream.send(ctx)
		return cmp.Or(report(results), err)
	}
	size := 0
	for o, err := range b.Operations(opts) {
		if err != nil {
			return err
		}
		stream.pending = append(stream.pending, o)
		size += len(o.Key) + len(o.Value)
		if size >= restoreBatchBytes || len(stream.pending) == maxBatchLines {
			if err := send(); err != nil {
				return err
			}
			size = 0
		}
	}
	return send()
}

// restoreBatchBytes is how many bytes of keys and values are collected for one request.
const restoreBatchBytes = 256 << 10

// restoreStream restores keys through one node at a time, with retries.
type restoreStream struct {
	Restoring
	retrier  *retrier
	pending  []record.Operation // operations that have no result yet
	retrying bool               // some of pending were sent before, and may have taken effect
}

// requests yields the pending operations, as reads in a dry run.
func (r *restoreStream) requests(yield func(record.Operation) bool) {
	for _, o := range r.pending {
		if r.DryRun {
			o = record.Operation{Op: "get", Record: record.Record{Key: o.Key}}
		}
		if !yield(o) {
			return
		}
	}
}

// send executes the pending operations and returns their results; after an error, only some of them. It retries
// operations whose outcome is unknown or that no node could execute. That is safe because a restore is idempotent.
func (r *restoreStream) send(ctx context.Context) (results []record.Answer, err error) {
	if len(r.pending) == 0 {
		return nil, nil
	}
	results = make([]record.Answer, 0, len(r.pending))
	r.retrying = false
	err = r.retrier.run(ctx, func(node *Client) (err error) {
		results, err = r.attempt(ctx, node, results)
		r.retrying = true
		return err
	})
	return results, err
}

// attempt sends the pending operations to a node and appends their results. Those to be retried stay
// pending.
func (r *restoreStream) attempt(ctx context.Context, node *Client, results []record.Answer) (_ []record.Answer, lastErr error) {
	ctx, idle := withIdleTimeout(ctx, idleTimeout)
	defer idle.stop()
	var retries []record.Operation
	received := 0
	for a, err := range node.Batch(ctx, r.requests) {
		idle.Reset(idleTimeout)
		if err != nil {
			lastErr = err
			break
		}
		o := r.pending[received]
		received++
		if a.Status >= http.StatusInternalServerError || a.Status == http.StatusMisdirectedRequest {
			lastErr = lineError("POST /db", &a)
			retries = append(retries, o)
		} else {
			results = append(results, r.interpret(ctx, node, &o, a))
		}
	}
	if received > len(retries) {
		r.retrier.recordProgress(ctx)
	}
	r.pending = append(retries, r.pending[received:]...) // a new array, since the old one would retain the values
	return results, lastErr
}

// interpret turns a node's result into the one that Restore yields.
func (r *restoreStream) interpret(ctx context.Context, node *Client, o *record.Operation, a record.Answer) record.Answer {
	switch {
	case r.DryRun && a.Status == http.StatusOK:
		a.Value = nil
		switch {
		case r.Overwrite || a.Version < o.Version:
		case a.Version == o.Version:
			a.Status = http.StatusNotModified
		default:
			a.Status, a.Code = http.StatusPreconditionFailed, errcode.ConditionFailed
		}
	case r.retrying && a.Status == http.StatusPreconditionFailed:
		// The later version may be from our own first attempt, since restoring a deleted key gives it a new
		// version. If the value is ours, report success.
		v, err := node.Get(ctx, o.Key)
		if err == nil && v.Found && bytes.Equal(v.Bytes, o.Value) {
			a.Status, a.Code, a.Detail = http.StatusOK, "", ""
		}
	}
	return a
}

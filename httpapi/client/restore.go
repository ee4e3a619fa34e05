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

	"pipelinedht/httpapi/record"
)

// Restoring has the options of Restore.
type Restoring struct {
	Prefix string // of the keys; "" for all
	// Overwrite writes a key even if it has a later version.
	Overwrite bool
	// DryRun only reads the keys from the nodes, and writes nothing.
	DryRun bool
	// Parallel writes to all primaries at once, and yields the answers in any order. A backup has one partition
	// after the other, so Restore then reads ahead, into temporary files in os.TempDir. They take at most 5 % of
	// its free space, and 4 GiB. Without them it is only slower.
	Parallel bool
}

// errStop ends the reading of a backup.
var errStop = errors.New("stopped")

// Operations yields the operations that restore the backup. It leaves out values whose time to live has ended
// since the backup. An error is the last item.
func (b *OpenedBackup) Operations(opts Restoring) iter.Seq2[record.Operation, error] {
	return func(yield func(record.Operation, error) bool) {
		err := b.records(func(line []byte, snapshot *marker) error {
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

// records calls visit with each record of the complete partitions, and with the mark that begins its
// partition.
func (b *OpenedBackup) records(fn func(line []byte, snapshot *marker) error) error {
	attempts := make([]int, len(b.attempts))
	var snapshot *marker // nil in an incomplete partition
	_, err := b.read(func(line []byte, m *marker) error {
		switch {
		case m.Event == "snapshot":
			snapshot = nil
			if attempts[*m.Partition]++; attempts[*m.Partition] == b.attempts[*m.Partition] {
				clone := *m
				snapshot = &clone
			}
		case m.Event == "" && snapshot != nil:
			return fn(line, snapshot)
		}
		return nil
	})
	return err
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

// Restore writes the records of a backup into the cluster, and yields the answer to each key; see Batch. The
// answers have the order of Operations, except that a key which has to be sent again is answered later. The
// status is 412 if the key has a later value, which stays. In a dry run, the status is 304 if the key is the
// same as in the backup, and 200 if it would be written. If a node fails, another one goes on. An error is
// the last item. The caller may then call Restore again, because records that are restored already stay.
func (c *Client) Restore(ctx context.Context, b *OpenedBackup, opts Restoring) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		clone := *c
		clone.background = true
		restore := clone.restoreInOrder
		if opts.Parallel {
			restore = clone.restoreInParallel
		}
		err := restore(ctx, b, opts, func(results []record.Answer) error {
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

// restoreInOrder restores through one node at a time. It ends at the first error of report.
func (c *Client) restoreInOrder(ctx context.Context, b *OpenedBackup, opts Restoring, report func([]record.Answer) error) error {
	stream := restoreStream{Restoring: opts, nodes: c.newRotation()}
	if _, err := stream.nodes.discover(ctx); err != nil {
		return err
	}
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
		if size += len(o.Key) + len(o.Value); size >= restoreBatchBytes || len(stream.pending) == maxBatchLines {
			if err := send(); err != nil {
				return err
			}
			size = 0
		}
	}
	return send()
}

// restoreBatchBytes is how many bytes of keys and values a goroutine collects before it sends them.
const restoreBatchBytes = 256 << 10

// restoreStream restores keys through one node at a time.
type restoreStream struct {
	Restoring
	nodes    *rotation
	pending  []record.Operation // without an answer so far
	retrying bool               // some were sent before, and may have taken effect
}

// requests yields the operations for the nodes.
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

// send carries out the waiting operations, and returns their answers; after an error, only some. If the outcome
// of an operation is unknown, or no node could carry it out, send repeats it. This is safe, because restoring a
// key twice has the same effect as once.
func (r *restoreStream) send(ctx context.Context) (results []record.Answer, err error) {
	results = make([]record.Answer, 0, len(r.pending))
	for r.retrying = false; len(r.pending) > 0 && err == nil; r.retrying = true {
		if results, err = r.attempt(ctx, results); err != nil {
			err = r.nodes.advance(ctx, err)
		}
	}
	return results, err
}

// attempt sends the waiting operations to the present node, and appends their answers. It keeps the operations that
// have to be sent again.
func (r *restoreStream) attempt(ctx context.Context, results []record.Answer) (_ []record.Answer, lastErr error) {
	ctx, idle := withIdleTimeout(ctx, idleTimeout)
	defer idle.stop()
	var retries []record.Operation
	received := 0
	for a, err := range r.nodes.pick(ctx).Batch(ctx, r.requests) {
		idle.Reset(idleTimeout)
		if err != nil {
			lastErr = err
			break
		}
		o := r.pending[received]
		received++
		if a.Status >= http.StatusInternalServerError || a.Status == http.StatusMisdirectedRequest {
			lastErr = &Error{Request: "POST /db", Status: a.Status, Detail: a.Detail}
			retries = append(retries, o)
		} else {
			results = append(results, r.interpret(ctx, &o, a))
		}
	}
	if received > len(retries) {
		r.nodes.recordSuccess(ctx)
	}
	r.pending = append(retries, r.pending[received:]...) // in a new array: the old one would keep the values
	return results, lastErr
}

// interpret returns the answer that the caller of Restore gets for an operation.
func (r *restoreStream) interpret(ctx context.Context, o *record.Operation, a record.Answer) record.Answer {
	switch {
	case r.DryRun && a.Status == http.StatusOK:
		if a.Value = nil; r.Overwrite || a.Version < o.Version {
			break
		}
		if a.Status = http.StatusPreconditionFailed; a.Version == o.Version {
			a.Status = http.StatusNotModified
		}
	case r.retrying && a.Status == http.StatusPreconditionFailed:
		// The first attempt may have written the later value. If a key was deleted, it gets a new version
		// when it is restored.
		v, err := r.nodes.pick(ctx).Get(ctx, o.Key)
		if err == nil && v.Found && bytes.Equal(v.Bytes, o.Value) {
			a.Status, a.Detail = http.StatusOK, ""
		}
	}
	return a
}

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
func (b *OpenedBackup) Operations(what Restoring) iter.Seq2[record.Operation, error] {
	return func(yield func(record.Operation, error) bool) {
		err := b.records(func(line []byte, snapshot *mark) error {
			r, err := record.Parse(line)
			if err != nil {
				return err
			}
			if o, wanted := what.operation(r, snapshot); wanted && !yield(o, nil) {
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
func (b *OpenedBackup) records(visit func(line []byte, snapshot *mark) error) error {
	begun := make([]int, len(b.begun))
	var snapshot *mark // nil in an incomplete partition
	_, err := b.read(func(line []byte, m *mark) error {
		switch {
		case m.Event == "snapshot":
			snapshot = nil
			if begun[*m.Partition]++; begun[*m.Partition] == b.begun[*m.Partition] {
				own := *m
				snapshot = &own
			}
		case m.Event == "" && snapshot != nil:
			return visit(line, snapshot)
		}
		return nil
	})
	return err
}

// operation returns the operation that restores a record, and whether it is wanted.
func (what *Restoring) operation(r record.Record, snapshot *mark) (o record.Operation, wanted bool) {
	o = record.Operation{Record: r, Op: "restore"}
	if what.Overwrite {
		o.Op = "put"
	}
	if r.TTL != 0 {
		o.TTL -= max(0, time.Since(*snapshot.Time))
	}
	return o, strings.HasPrefix(r.Key, what.Prefix) && (r.TTL == 0 || o.TTL > 0)
}

// Restore writes the records of a backup into the cluster, and yields the answer to each key; see Batch. The
// answers have the order of Operations, except that a key which has to be sent again is answered later. The
// status is 412 if the key has a later value, which stays. In a dry run, the status is 304 if the key is the
// same as in the backup, and 200 if it would be written. If a node fails, another one goes on. An error is
// the last item. The caller may then call Restore again, because records that are restored already stay.
func (c *Client) Restore(ctx context.Context, b *OpenedBackup, what Restoring) iter.Seq2[record.Answer, error] {
	return func(yield func(record.Answer, error) bool) {
		own := *c
		own.background = true
		restore := own.restoreInOrder
		if what.Parallel {
			restore = own.restoreInParallel
		}
		err := restore(ctx, b, what, func(answers []record.Answer) error {
			for _, a := range answers {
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
func (c *Client) restoreInOrder(ctx context.Context, b *OpenedBackup, what Restoring, report func([]record.Answer) error) error {
	stream := restoreStream{Restoring: what, nodes: c.nodesInTurn()}
	if _, err := stream.nodes.begin(ctx); err != nil {
		return err
	}
	send := func() error {
		answers, err := stream.send(ctx)
		return cmp.Or(report(answers), err)
	}
	size := 0
	for o, err := range b.Operations(what) {
		if err != nil {
			return err
		}
		stream.waiting = append(stream.waiting, o)
		if size += len(o.Key) + len(o.Value); size >= restoredAtOnce || len(stream.waiting) == partLines {
			if err := send(); err != nil {
				return err
			}
			size = 0
		}
	}
	return send()
}

// restoredAtOnce is how many bytes of keys and values a goroutine collects before it sends them.
const restoredAtOnce = 256 << 10

// restoreStream restores keys through one node at a time.
type restoreStream struct {
	Restoring
	nodes   *nodesInTurn
	waiting []record.Operation // without an answer so far
	again   bool               // some were sent before, and may have taken effect
}

// requests yields the operations for the nodes.
func (r *restoreStream) requests(yield func(record.Operation) bool) {
	for _, o := range r.waiting {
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
func (r *restoreStream) send(ctx context.Context) (answers []record.Answer, err error) {
	answers = make([]record.Answer, 0, len(r.waiting))
	for r.again = false; len(r.waiting) > 0 && err == nil; r.again = true {
		if answers, err = r.try(ctx, answers); err != nil {
			err = r.nodes.next(ctx, err)
		}
	}
	return answers, err
}

// try sends the waiting operations to the present node, and appends their answers. It keeps the operations that
// have to be sent again.
func (r *restoreStream) try(ctx context.Context, answers []record.Answer) (_ []record.Answer, failure error) {
	ctx, silence := untilSilent(ctx, answerSilence)
	defer silence.end()
	var again []record.Operation
	answered := 0
	for a, err := range r.nodes.now(ctx).Batch(ctx, r.requests) {
		silence.Reset(answerSilence)
		if err != nil {
			failure = err
			break
		}
		o := r.waiting[answered]
		answered++
		if a.Status >= http.StatusInternalServerError || a.Status == http.StatusMisdirectedRequest {
			failure = &Error{Request: "POST /db", Status: a.Status, Detail: a.Detail}
			again = append(again, o)
		} else {
			answers = append(answers, r.judge(ctx, &o, a))
		}
	}
	if answered > len(again) {
		r.nodes.answered(ctx)
	}
	r.waiting = append(again, r.waiting[answered:]...) // in a new array: the old one would keep the values
	return answers, failure
}

// judge returns the answer that the caller of Restore gets for an operation.
func (r *restoreStream) judge(ctx context.Context, o *record.Operation, a record.Answer) record.Answer {
	switch {
	case r.DryRun && a.Status == http.StatusOK:
		if a.Value = nil; r.Overwrite || a.Version < o.Version {
			break
		}
		if a.Status = http.StatusPreconditionFailed; a.Version == o.Version {
			a.Status = http.StatusNotModified
		}
	case r.again && a.Status == http.StatusPreconditionFailed:
		// The first attempt may have written the later value. If a key was deleted, it gets a new version
		// when it is restored.
		v, err := r.nodes.now(ctx).Get(ctx, o.Key)
		if err == nil && v.Found && bytes.Equal(v.Bytes, o.Value) {
			a.Status, a.Detail = http.StatusOK, ""
		}
	}
	return a
}

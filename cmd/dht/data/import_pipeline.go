package data

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"net/http"
	"slices"
	"sync"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/importfile"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// An import keeps several batches in flight, so that the nodes store some while the next is read and sent. Each batch is
// a run of rows, which the node that takes it spreads over all primaries. Three rules give the effect of sending the
// batches one by one:
//
//   - A batch waits for the earlier ones that have one of its keys, so the later of two rows wins.
//   - Results are reported in the order of the file, and end at the first request that fails. Rows after it may be
//     written too, but a second run that repeats them leaves the same values.
//   - That does not hold for an add or a conditional write. From the first of these on, each batch goes alone.
//
// A node that refuses several requests at a time may still take one. So a refused batch is repeated, and from then on
// each goes alone too. Behind a proxy they all do: it may limit connections, and its 503 does not prove that the batch
// has had no effect.

const (
	maxBatchesInFlight = 4
	// importBatchBytes ends a batch. With escapes or base64 it is still one request of Client.Batch.
	importBatchBytes = 384 << 10
	// rowOverhead is about what a line has besides its key, value and type.
	rowOverhead = 96
)

// batchFunc is Client.Batch.
type batchFunc func(context.Context, iter.Seq[record.Operation]) iter.Seq2[record.Answer, error]

// pipeline sends the rows of an import. It is not safe for concurrent use, and after an error only wait may be called.
type pipeline struct {
	ctx         context.Context
	batch       batchFunc
	reachesNode func() bool                               // no proxy is in between; a small import never asks
	report      func(importfile.Position, *record.Answer) // called within add, flush and finishUntil

	next     *importBatch            // collects rows
	inFlight []*importBatch          // sent and not reported yet, oldest first
	batchOf  map[string]*importBatch // by key; no two of these batches share one
	started  bool                    // a batch has been sent
	sentAdds bool                    // a batch with an add has been sent, which a second run would repeat
	isSerial bool                    // each batch goes alone from now on
	err      error                   // of the first batch that has failed
}

// importBatch is a run of rows.
type importBatch struct {
	ops         []record.Operation
	positions   []importfile.Position
	bytes       int
	isPipelined bool // others may be in flight with it

	done    chan struct{}   // closed when the fields below may be read
	results []record.Answer // after an error, only those of the first rows
	err     error
}

func newPipeline(ctx context.Context, batch batchFunc, reachesNode func(context.Context) bool,
	report func(importfile.Position, *record.Answer)) *pipeline {
	return &pipeline{
		ctx:         ctx,
		batch:       batch,
		reachesNode: sync.OnceValue(func() bool { return reachesNode(ctx) }),
		report:      report,
		next:        new(importBatch),
		batchOf:     make(map[string]*importBatch),
	}
}

// add takes a row. The caller may reuse its value afterwards.
func (p *pipeline) add(row *importfile.Row) error {
	op := row.Op
	b := p.next
	earlier := p.batchOf[op.Key]
	for len(p.inFlight) > 0 && (p.inFlight[0].isDone() || slices.Contains(p.inFlight, earlier)) {
		if err := p.finishOldest(); err != nil {
			return err
		}
	}

	// A large value is written before add returns, so that it needs no copy, and memory holds only one.
	isLarge := len(op.Value) >= importBatchBytes
	if !isLarge {
		op.Value = bytes.Clone(op.Value)
	}
	b.ops = append(b.ops, op)
	b.positions = append(b.positions, row.Position)
	b.bytes += len(op.Key) + len(op.Value) + len(op.Type) + rowOverhead
	p.batchOf[op.Key] = b
	p.isSerial = p.isSerial || dependsOnStoredValue(&op)

	switch {
	case b.bytes < importBatchBytes:
		return nil
	case !p.started, p.isSerial, isLarge, !p.reachesNode():
		// The first goes alone, so that a wrong address or token shows at once.
		return p.flush()
	}
	return p.send(maxBatchesInFlight - 1)
}

func dependsOnStoredValue(op *record.Operation) bool {
	return op.Op == "add" || op.Op == "restore" || op.IfMatch != "" || op.IfNoneMatch != "" || op.KeepTTL
}

// flush sends the collected rows after all earlier ones are done, and reports all results.
func (p *pipeline) flush() error {
	if err := p.send(0); err != nil {
		return err
	}
	return p.finishAllBut(0)
}

// send starts the next batch, once at most so many others are in flight.
func (p *pipeline) send(others int) error {
	if err := p.finishAllBut(others); err != nil {
		return err
	}

	b := p.next
	p.next = &importBatch{ops: make([]record.Operation, 0, len(b.ops)), positions: make([]importfile.Position, 0, len(b.ops))}
	p.inFlight = append(p.inFlight, b)
	p.started = true
	p.sentAdds = p.sentAdds || slices.ContainsFunc(b.ops, func(op record.Operation) bool { return op.Op == "add" })

	b.done = make(chan struct{})
	b.isPipelined = others > 0
	b.results = make([]record.Answer, 0, len(b.ops))
	go func() {
		defer close(b.done)
		b.err = p.execute(b)
	}()
	return nil
}

// execute sends the rows of a batch that have no result yet.
func (p *pipeline) execute(b *importBatch) error {
	for result, err := range p.batch(p.ctx, slices.Values(b.ops[len(b.results):])) {
		if err != nil {
			return err
		}
		result.Value = nil // that of a get may be large
		b.results = append(b.results, result)
	}
	return nil
}

func (p *pipeline) finishAllBut(newest int) error {
	for len(p.inFlight) > newest {
		if err := p.finishOldest(); err != nil {
			return err
		}
	}
	return nil
}

// finishUntil reports results as they come, until stop is closed or a batch fails.
func (p *pipeline) finishUntil(stop <-chan struct{}) error {
	for len(p.inFlight) > 0 {
		select {
		case <-stop:
			return nil
		case <-p.inFlight[0].done:
		}
		if err := p.finishOldest(); err != nil {
			return err
		}
	}

	<-stop
	return nil
}

// finishOldest waits for the oldest batch, and reports its results.
func (p *pipeline) finishOldest() error {
	b := p.inFlight[0]
	p.inFlight = slices.Delete(p.inFlight, 0, 1)
	<-b.done

	if b.isPipelined && isOverload(b.err) {
		p.isSerial = true
		p.wait()
		b.err = p.execute(b)
	}

	for i := range b.results {
		p.report(b.positions[i], &b.results[i])
		delete(p.batchOf, b.ops[i].Key)
	}
	p.err = b.err
	return p.err
}

// isOverload reports whether a request has certainly had no effect, and may have been one too many.
func isOverload(err error) bool {
	status := cli.HTTPStatus(err)
	isRefusal := status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests
	return isRefusal && errors.Is(err, client.ErrNotDone)
}

// wait returns when no request is open. To cancel them instead would leave writes that could overtake a second run's.
func (p *pipeline) wait() {
	for _, b := range p.inFlight {
		<-b.done
	}
}

func (b *importBatch) isDone() bool {
	select {
	case <-b.done:
		return true
	default:
		return false
	}
}

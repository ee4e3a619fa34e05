package host

import (
	"context"
	"errors"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// Execute carries out a request for which this node is the primary. The request comes from this node or
// another one. Errors are those that nodes send each other; partition.ErrNotPrimary, another node is the
// primary.
// Knows every kind of request.
func (h *Host) Execute(by rpc.Caller, q rpc.Call) (err error) {
	at := h.Routes()
	if !at.Up {
		return partition.ErrNotPrimary
	}
	switch q := q.(type) {
	case *rpc.Read:
		q.Result, err = h.primary.read(by, at, q.Key, q.MaxBytes)
	case *rpc.Write:
		h.pacer.wrote(opBytes(&q.Op))
		q.Outcome, err = h.primary.write(by, at, &q.Op)
	case *rpc.Await:
		err = h.awaits.await(by, at, q.Wait)
	case *rpc.Batch:
		for _, r := range q.Requests {
			if !r.Read {
				h.pacer.wrote(opBytes(&r.Op))
			}
		}
		h.primary.batch(by, at, q)
	case *rpc.List:
		err = h.listings.answer(by, at, q)
	case *rpc.Count:
		err = h.listings.count(by, at, q)
	case *rpc.SnapshotPage:
		err = h.backups.answer(by, at, q)
	case *rpc.Poll:
		err = h.polls.answer(by, at, q)
	case *rpc.Progress:
		err = h.polls.quiet(by, q)
	}
	return err
}

// Serve answers a request that another node's Host has sent with Net.Call. body belongs to the Host from then
// on. When ctx ends, the other node does not wait for the reply any more. The parts of the reply belong
// together. If there is a function sent, the caller must call it when it does not need the parts any more.
//
// The node that asks for a large value has reserved memory for it. But many nodes may ask, and each may be
// slow to take its answer. So this node also limits the memory for such values (replyMemory). A request waits
// for memory before the value is read.
func (h *Host) Serve(ctx context.Context, from partition.NodeID, body []byte) (reply [][]byte, sent func()) {
	q, err := rpc.DecodeRequest(body)
	if err != nil {
		h.logInvalid(from, err)
		return answerTo(new(rpc.Read), err), nil
	}
	by, taken := rpc.NewCaller(ctx), int64(0)
	if size := largestAnswer(q); size > 0 {
		if taken, err = h.replies.take(by, size); err != nil {
			return answerTo(q, err), nil
		}
	}
	if err = h.Execute(by, q); errors.Is(err, router.ErrNoPartition) {
		h.logInvalid(from, err)
	}
	switch q := q.(type) {
	case *rpc.Read:
		h.observe(readLatency, by.Start, len(q.Result.Record.Value), err)
	case *rpc.Write:
		h.observe(writeLatency, by.Start, len(q.Op.Value), err)
	}
	read, ok := q.(*rpc.Read)
	switch {
	case taken > 0: // the value is sent from where the store has it
		return answerTo(q, err), func() {
			if ok {
				read.Result.Close()
			}
			h.replies.release(taken)
		}
	case ok:
		read.Result.Detach(nil)
	}
	return answerTo(q, err), nil
}

func answerTo(q rpc.Call, err error) [][]byte {
	head, rest := rpc.EncodeResponse(q, err)
	return [][]byte{head, rest}
}

// logInvalid logs a request that no node should send, at most once a minute, because the other node repeats
// it.
func (h *Host) logInvalid(from partition.NodeID, err error) {
	last := h.loggedInvalid.Load()
	if last != nil && time.Since(*last) < time.Minute {
		return
	}
	now := time.Now()
	if h.loggedInvalid.CompareAndSwap(last, &now) {
		h.cfg.Logger.Error("a peer sends invalid requests; see whether its release fits this one", "from", from, "error", err)
	}
}

// ServeAtOnce is Serve for requests that need not wait for the store. The goroutine that reads the connection
// calls it, so that these requests need no goroutine of their own:
//
//   - reads of small values in memory, unless the key has an open write. It returns the reply.
//   - writes that do not depend on the present record. It passes the reply to later, from any goroutine.
//
// False: nothing has happened, and the request must go to Serve. With later nil, that is so for all writes.
func (h *Host) ServeAtOnce(ctx context.Context, body []byte, later func(reply [][]byte)) (reply []byte, taken bool) {
	at := h.Routes()
	if !at.Up {
		return nil, false
	}
	if write, ok := rpc.DecodeWrite(body); ok {
		by := rpc.NewCaller(ctx)
		return nil, later != nil && h.primary.writeAtOnce(by, at, &write.Op, func(a replica.Response) {
			h.pacer.wrote(opBytes(&write.Op))
			h.observe(writeLatency, by.Start, len(write.Op.Value), a.Err)
			write.Outcome = a.Outcome
			later(answerTo(write, a.Err))
		})
	}
	q, ok := rpc.DecodeRead(body)
	if !ok || !h.cfg.Store.InMemory() {
		return nil, false
	}
	p := at.PartitionOf(q.Key)
	res, err := h.get(p, q.Key, 0)
	if err != nil {
		return nil, false
	}
	defer res.Close()
	if res.LeaveOut(q.MaxBytes) != nil || res.Record.LeftOut > 0 && res.Record.LeftOut <= q.MaxBytes ||
		h.core.checkRead(at, p, q.Key) != nil || h.time.setTTL(&res) != nil {
		return nil, false
	}
	h.pacer.observe(readLatency, 0) // it has waited for nothing but a processor
	return rpc.EncodeReadResponse(&res), true
}

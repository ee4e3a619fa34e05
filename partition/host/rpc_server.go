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
func (h *Host) Execute(caller rpc.Caller, req rpc.Call) (err error) {
	routes := h.Routes()
	if !routes.Up {
		return partition.ErrNotPrimary
	}
	switch req := req.(type) {
	case *rpc.Read:
		req.Result, err = h.primary.read(caller, routes, req.Key, req.MaxBytes)
	case *rpc.Write:
		h.pacer.wrote(opBytes(&req.Op))
		req.Outcome, err = h.primary.write(caller, routes, &req.Op)
	case *rpc.Await:
		err = h.keyWaits.await(caller, routes, req.Wait)
	case *rpc.Batch:
		for _, r := range req.Requests {
			if !r.Read {
				h.pacer.wrote(opBytes(&r.Op))
			}
		}
		h.primary.batch(caller, routes, req)
	case *rpc.List:
		err = h.listings.list(caller, routes, req)
	case *rpc.Count:
		err = h.listings.count(caller, routes, req)
	case *rpc.SnapshotPage:
		err = h.snapshots.servePage(caller, routes, req)
	case *rpc.Poll:
		err = h.changefeeds.poll(caller, routes, req)
	case *rpc.Progress:
		err = h.changefeeds.progress(caller, req)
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
func (h *Host) Serve(ctx context.Context, from partition.NodeID, body []byte) (reply [][]byte, release func()) {
	req, err := rpc.DecodeRequest(body)
	if err != nil {
		h.logInvalid(from, err)
		return encodeResponse(new(rpc.Read), err), nil
	}
	caller, taken := rpc.NewCaller(ctx), int64(0)
	if size := maxResponseBytes(req); size > 0 {
		if taken, err = h.replies.reserve(caller, size); err != nil {
			return encodeResponse(req, err), nil
		}
	}
	if err = h.Execute(caller, req); errors.Is(err, router.ErrNoPartition) {
		h.logInvalid(from, err)
	}
	switch req := req.(type) {
	case *rpc.Read:
		h.observe(readLatency, caller.Start, len(req.Result.Record.Value), err)
	case *rpc.Write:
		h.observe(writeLatency, caller.Start, len(req.Op.Value), err)
	}
	read, ok := req.(*rpc.Read)
	switch {
	case taken > 0: // the value is sent from where the store has it
		return encodeResponse(req, err), func() {
			if ok {
				read.Result.Close()
			}
			h.replies.release(taken)
		}
	case ok:
		read.Result.Detach(nil)
	}
	return encodeResponse(req, err), nil
}

func encodeResponse(req rpc.Call, err error) [][]byte {
	head, rest := rpc.EncodeResponse(req, err)
	return [][]byte{head, rest}
}

// logInvalid logs a request that no node should send, at most once a minute, because the other node repeats
// it.
func (h *Host) logInvalid(from partition.NodeID, err error) {
	last := h.invalidLoggedAt.Load()
	if last != nil && time.Since(*last) < time.Minute {
		return
	}
	now := time.Now()
	if h.invalidLoggedAt.CompareAndSwap(last, &now) {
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
func (h *Host) ServeAtOnce(ctx context.Context, body []byte, respond func(reply [][]byte)) (reply []byte, taken bool) {
	routes := h.Routes()
	if !routes.Up {
		return nil, false
	}
	if write, ok := rpc.DecodeWrite(body); ok {
		caller := rpc.NewCaller(ctx)
		return nil, respond != nil && h.primary.writeAtOnce(caller, routes, &write.Op, func(resp replica.Response) {
			h.pacer.wrote(opBytes(&write.Op))
			h.observe(writeLatency, caller.Start, len(write.Op.Value), resp.Err)
			write.Outcome = resp.Outcome
			respond(encodeResponse(write, resp.Err))
		})
	}
	req, ok := rpc.DecodeRead(body)
	if !ok || !h.cfg.Store.InMemory() {
		return nil, false
	}
	res, err := h.primary.tryRead(routes, routes.PartitionOf(req.Key), req.Key, 0)
	if err != nil {
		return nil, false
	}
	defer res.Close()
	if res.LeaveOut(req.MaxBytes) != nil || res.Record.LeftOut > 0 && res.Record.LeftOut <= req.MaxBytes {
		return nil, false // the caller wants a large value, which needs replyMemory
	}
	h.pacer.observe(readLatency, 0) // it has waited for nothing but a processor
	return rpc.EncodeReadResponse(&res), true
}

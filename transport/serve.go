package transport

import (
	"context"
	"errors"
	"net"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// requestCost is what a request counts towards Config.RequestBytes besides its body: about the memory of a goroutine.
const requestCost = 4 << 10

// maxWaits limits the open long polls of a connection. Each takes a few KB.
const maxWaits = 1 << 16

// urgentReserve is how many bytes urgent requests may use beyond Config.RequestBytes. One ordinary request is accepted
// whatever its size, so the reserve must cover the largest request.
var urgentReserve = int64(partition.Bulk.MaxBody())

// UrgentHandler is a Handler that identifies urgent requests, which unblock other requests. They may exceed
// Config.RequestBytes, so that the blocked requests cannot keep them out (P14 in docs/internals/guarantees.md).
type UrgentHandler interface {
	// IsUrgent is called only for a request that would be rejected otherwise. It must not block.
	IsUrgent(lane partition.Lane, body []byte) bool
}

// handle executes an inbound request: on the fast path if the handler accepts it, and otherwise in another goroutine.
// Above Config.RequestBytes, it rejects the request unless that is urgent or gets an immediate reply.
func (c *conn) handle(f frame) {
	t := c.t
	cost := int64(len(f.body) + requestCost)
	total := t.requestBytes.Add(cost)
	isFull := total > t.cfg.RequestBytes && total > cost

	if c.kind != kindVisit && c.handleAtOnce(f, cost, isFull) {
		return
	}
	if isFull && !c.fitsReserve(f, total) {
		t.requestBytes.Add(-cost)
		c.queueRejection(frame{kind: frameBusy, callID: f.callID})
		return
	}

	t.workers.run(func() {
		defer t.requestBytes.Add(-cost)
		var body [][]byte
		var sent func()
		if c.kind == kindVisit {
			body = [][]byte{t.cfg.Handler.Visit(context.WithValue(c.ctx, callerKey{}, c.nc.RemoteAddr()), c.remote, f.body)}
		} else {
			body, sent = t.cfg.Handler.Call(c.ctx, c.peer, c.lane, f.body)
		}

		c.queueReply(f.callID, sent, body...)
		c.flush()
	})
}

// fitsReserve reports whether a request is urgent, and the total bytes in flight exceed Config.RequestBytes by at most
// urgentReserve.
func (c *conn) fitsReserve(f frame, total int64) bool {
	handler, ok := c.t.cfg.Handler.(UrgentHandler)
	return ok && c.kind != kindVisit && total <= c.t.cfg.RequestBytes+urgentReserve && handler.IsUrgent(c.lane, f.body)
}

// handleAtOnce offers a request to Handler.CallAtOnce, which saves a goroutine, and reports whether the handler
// accepted it. If the request memory limit is exceeded (isFull), the handler must reply immediately or decline. The
// request's cost is subtracted from Transport.requestBytes when the reply is queued.
func (c *conn) handleAtOnce(f frame, cost int64, isFull bool) bool {
	var later func([][]byte)
	if !isFull {
		later = func(reply [][]byte) {
			c.t.requestBytes.Add(-cost)
			c.queueReply(f.callID, nil, reply...)
			c.flush()
		}
	}

	reply, taken := c.t.cfg.Handler.CallAtOnce(c.ctx, c.lane, f.body, later)
	if reply != nil {
		c.t.requestBytes.Add(-cost)
		c.queueReply(f.callID, nil, reply)
	}
	return taken
}

type callerKey struct{}

// CallerAddress returns the remote address of a visit's connection, given the context of Handler.Visit. The address
// that the caller advertises in its Identity may be wrong.
func CallerAddress(ctx context.Context) net.Addr {
	address, _ := ctx.Value(callerKey{}).(net.Addr)
	return address
}

// handleWait executes an inbound long poll in a new goroutine, which frameCancel can interrupt.
func (c *conn) handleWait(f frame) {
	ctx, cancel := context.WithCancel(c.ctx)
	c.mu.Lock()
	full := len(c.waits) >= maxWaits
	if !full {
		c.waits[f.callID] = cancel
	}
	c.mu.Unlock()

	if full {
		cancel()
		c.queueRejection(frame{kind: frameBusy, callID: f.callID})
		return
	}

	c.t.wg.Go(func() {
		defer cancel()
		body, _ := c.t.cfg.Handler.Call(ctx, c.peer, c.lane, f.body) // long polls have small replies, so the sent callback is ignored
		if c.cancelWait(f.callID) {
			c.queueReply(f.callID, nil, body...)
			c.flush()
		}
	})
}

// cancelWait cancels and forgets a long poll. It returns false if that was done before.
func (c *conn) cancelWait(id uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	cancel, ok := c.waits[id]
	if ok {
		cancel()
		delete(c.waits, id)
	}
	return ok
}

// queueReply queues the reply to a request, or a rejection if the reply does not fit. The caller must call flush,
// unless it runs on the connection's reader, which flushes before its next read. onWritten, if not nil, is called once
// the body's memory may be reused.
func (c *conn) queueReply(id uint64, onWritten func(), body ...[]byte) {
	rejection := frameTooLarge
	if wire.Length(body) <= c.lane.MaxBody() {
		if c.enqueue(frame{kind: frameReply, callID: id, parts: body, onWritten: onWritten}, maxQueued[c.lane]) {
			return
		}
		rejection = frameLost
	}
	c.queueRejection(frame{kind: rejection, callID: id})
	if onWritten != nil {
		onWritten()
	}
}

// queueRejection queues a response without a body, for which the queue has 1 MiB of headroom. A peer that fills even
// that keeps sending requests without reading, and is disconnected.
func (c *conn) queueRejection(f frame) {
	if !c.enqueue(f, maxQueued[c.lane]+1<<20) {
		c.close(errors.New("the peer does not read its replies"))
	}
}

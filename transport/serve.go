package transport

import (
	"context"
	"errors"
	"net"

	"pipelinedht/partition/wire"
)

// requestCost is what a request counts towards Config.RequestBytes, in addition to its body. It is about the
// memory of a goroutine.
const requestCost = 4 << 10

// maxWaits is how many requests of Wait may be open on a connection. Each takes a few KB.
const maxWaits = 1 << 16

// handle carries a request out, unless too many are under way already.
func (c *conn) handle(f frame) {
	t, cost := c.t, int64(len(f.body)+requestCost)
	total := t.requestBytes.Add(cost)
	isFull := total > t.cfg.RequestBytes && total > cost
	if c.kind != kindVisit && c.handleAtOnce(f, cost, isFull) {
		return
	}
	if isFull {
		t.requestBytes.Add(-cost)
		c.queueRejection(frame{kind: frameBusy, callID: f.callID})
		return
	}
	t.wg.Go(func() {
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

// handleAtOnce passes a request to Handler.CallAtOnce, which saves a goroutine for it. isFull: only an answer
// at once is possible. It returns false if the request was not taken. cost counts until there is an answer.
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

// callerKey is the key in a visit's context for the network address that the visit comes from.
type callerKey struct{}

// CallerAddress returns the network address that a visit comes from, for the context that Handler.Visit gets.
// The address that the visitor itself gives may be wrong.
func CallerAddress(ctx context.Context) net.Addr {
	address, _ := ctx.Value(callerKey{}).(net.Addr)
	return address
}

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
		body, _ := c.t.cfg.Handler.Call(ctx, c.peer, c.lane, f.body) // these replies are small
		if c.cancelWait(f.callID) {
			c.queueReply(f.callID, nil, body...)
			c.flush()
		}
	})
}

// cancelWait ends the context of a request of Wait. It returns false if that was done before.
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

// queueReply appends the answer to a request. The caller, or the reader before it reads on, writes it. written
// may be nil. It is called when nothing reads the body any more.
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

// queueRejection appends an answer without a body, for which there is always some room. A peer that goes on asking and
// reads no answers is cut off.
func (c *conn) queueRejection(f frame) {
	if !c.enqueue(f, maxQueued[c.lane]+1<<20) {
		c.close(errors.New("the peer does not read its replies"))
	}
}

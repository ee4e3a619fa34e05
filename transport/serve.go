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
	all := t.requests.Add(cost)
	isFull := all > t.cfg.RequestBytes && all > cost
	if c.kind != kindVisit && c.handleAtOnce(f, cost, isFull) {
		return
	}
	if isFull {
		t.requests.Add(-cost)
		c.reply(frame{kind: frameBusy, call: f.call})
		return
	}
	t.running.Go(func() {
		defer t.requests.Add(-cost)
		var body [][]byte
		var sent func()
		if c.kind == kindVisit {
			body = [][]byte{t.cfg.Handler.Visit(context.WithValue(c.ctx, callerKey{}, c.nc.RemoteAddr()), c.remote, f.body)}
		} else {
			body, sent = t.cfg.Handler.Call(c.ctx, c.peer, c.lane, f.body)
		}
		c.answer(f.call, sent, body...)
		c.flush()
	})
}

// handleAtOnce passes a request to Handler.CallAtOnce, which saves a goroutine for it. isFull: only an answer
// at once is possible. It returns false if the request was not taken. cost counts until there is an answer.
func (c *conn) handleAtOnce(f frame, cost int64, isFull bool) bool {
	var later func([][]byte)
	if !isFull {
		later = func(reply [][]byte) {
			c.t.requests.Add(-cost)
			c.answer(f.call, nil, reply...)
			c.flush()
		}
	}
	reply, taken := c.t.cfg.Handler.CallAtOnce(c.ctx, c.lane, f.body, later)
	if reply != nil {
		c.t.requests.Add(-cost)
		c.answer(f.call, nil, reply)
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
		c.waits[f.call] = cancel
	}
	c.mu.Unlock()
	if full {
		cancel()
		c.reply(frame{kind: frameBusy, call: f.call})
		return
	}
	c.t.running.Go(func() {
		defer cancel()
		body, _ := c.t.cfg.Handler.Call(ctx, c.peer, c.lane, f.body) // these replies are small
		if c.cancelWait(f.call) {
			c.answer(f.call, nil, body...)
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

// answer appends the answer to a request. The caller, or the reader before it reads on, writes it. written
// may be nil. It is called when nothing reads the body any more.
func (c *conn) answer(id uint64, written func(), body ...[]byte) {
	refusal := frameTooLarge
	if wire.Length(body) <= c.lane.MaxBody() {
		if c.append(frame{kind: frameReply, call: id, parts: body, written: written}, maxQueued[c.lane]) {
			return
		}
		refusal = frameLost
	}
	c.reply(frame{kind: refusal, call: id})
	if written != nil {
		written()
	}
}

// reply appends an answer without a body, for which there is always some room. A peer that goes on asking and
// reads no answers is cut off.
func (c *conn) reply(f frame) {
	if !c.append(f, maxQueued[c.lane]+1<<20) {
		c.close(errors.New("the peer does not read its replies"))
	}
}

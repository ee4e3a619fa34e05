package router

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/wire"
)

// handOverTicks is the number of ticks for which a call may still wait for a node that has handed the
// partition over, or in a partition that is unserved. A running node answers within that time. A node that
// was replaced because it failed does not answer at all.
const handOverTicks = 3

// calls are the open requests to primaries on other nodes.
type calls struct {
	mu   sync.Mutex
	open map[*call]struct{}
}

// call is an open request to a primary on another node.
type call struct {
	partition partition.ID
	term      partition.Term
	to        partition.NodeID
	cancel    context.CancelFunc
	begun     time.Time // when the operation began
	oldTicks  int       // ticks since the map has another term, or the partition is unserved
}

// ask makes one attempt at a request. If this node is the partition's primary, it answers. Otherwise ask
// sends the request there and waits for the answer. Its callers repeat it, each by its own rules. The attempt
// ends early when the map shows another primary. Errors: wire.ErrNotSent, surely nothing happened; the errors
// that nodes send each other; any other error, anything may have happened.
func (r *Router) ask(by rpc.Caller, at *Routes, p partition.ID, q rpc.Call) error {
	row := &at.Table[p]
	if row.Primary == r.cfg.Self {
		return r.cfg.Here.Execute(by, q)
	}
	c := &call{partition: p, term: row.Term, to: row.Primary, begun: by.Begun}
	switch q.(type) {
	case *rpc.Poll: // about many partitions, so its feed decides when it ends
	case *rpc.Await: // it may take hours
		by.Client, c.cancel = context.WithCancel(by.Client)
		r.waits.add(c)
		defer r.waits.end(c)
		if r.routes.Load() != at {
			return fmt.Errorf("%w: there is a newer partition map", partition.ErrNotPrimary)
		}
	default:
		by.Client, c.cancel = by.Within(r.cfg.Timeout)
		r.calls.add(c)
		defer r.calls.end(c)
	}
	reply, err := r.send(by.Client, row.Primary, q)
	if err != nil {
		return fmt.Errorf("call %s: %w", at.primaryName(p), err)
	}
	err = rpc.DecodeResponse(q, reply)
	if q, ok := q.(*rpc.Read); ok && len(q.Result.Record.Value) > wire.MaxCopied {
		q.Result.Source = &lentReply{reply}
	}
	return err
}

// send sends a question to another node and returns the reply.
func (r *Router) send(ctx context.Context, to partition.NodeID, q rpc.Call) ([]byte, error) {
	head, rest := rpc.EncodeRequest(q)
	if lane, waits := q.Lane(); !waits {
		return r.cfg.Net.Call(ctx, to, lane, head, rest)
	}
	return r.cfg.Net.Wait(ctx, to, append(head, rest...))
}

// lentReply is the reply that contains a value. Close gives its memory back.
type lentReply struct{ reply []byte }

// Close implements io.Closer.
func (l *lentReply) Close() error {
	wire.Release(l.reply)
	l.reply = nil
	return nil
}

func (cs *calls) add(c *call) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = make(map[*call]struct{})
	}
	cs.open[c] = struct{}{}
}

// end ends a call and forgets it.
func (cs *calls) end(c *call) {
	c.cancel()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, c)
}

// endOld ends the calls in partitions that have another term in m.
func (cs *calls) endOld(m *partition.Map) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for c := range cs.open {
		if m.Table[c.partition].Term != c.term {
			c.cancel()
		}
	}
}

// Tick ends calls to nodes that are not the primary any more, so that their operations continue at the new
// primary. It also ends calls in partitions that are unserved. It is called every 100 ms.
func (r *Router) Tick() {
	at := r.routes.Load()
	r.calls.mu.Lock()
	defer r.calls.mu.Unlock()
	for c := range r.calls.open {
		row := &at.Table[c.partition]
		if row.Term == c.term && r.cfg.WhyUnserved(c.partition, time.Since(c.begun)) == nil {
			continue
		}
		if c.oldTicks++; c.oldTicks > handOverTicks || !slices.Contains(row.InSync, c.to) {
			c.cancel()
		}
	}
}

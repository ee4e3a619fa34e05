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

// handoverGraceTicks is the number of ticks for which a call may still wait for a node that has handed the
// partition over, or in a partition that is unserved. A running node answers within that time. A node that
// was replaced because it failed does not answer at all.
const handoverGraceTicks = 3

// callSet are the open requests to primaries on other nodes.
type callSet struct {
	mu   sync.Mutex
	open map[*inflightCall]struct{}
}

// inflightCall is an open request to a primary on another node.
type inflightCall struct {
	partition  partition.ID
	term       partition.Term
	to         partition.NodeID
	cancel     context.CancelFunc
	start      time.Time // when the operation began
	staleTicks int       // ticks since the map has another term, or the partition is unserved
}

// call makes one attempt at a request. If this node is the partition's primary, it answers. Otherwise ask
// sends the request there and waits for the answer. Its callers repeat it, each by its own rules. The attempt
// ends early when the map shows another primary. Errors: wire.ErrNotSent, surely nothing happened; the errors
// that nodes send each other; any other error, anything may have happened.
func (r *Router) call(caller rpc.Caller, routes *Routes, p partition.ID, req rpc.Call) error {
	row := &routes.Table[p]
	if row.Primary == r.cfg.Self {
		return r.cfg.Here.Execute(caller, req)
	}
	c := &inflightCall{partition: p, term: row.Term, to: row.Primary, start: caller.Begun}
	switch req.(type) {
	case *rpc.Poll: // about many partitions, so its feed decides when it ends
	case *rpc.Await: // it may take hours
		caller.Client, c.cancel = context.WithCancel(caller.Client)
		r.longPolls.add(c)
		defer r.longPolls.finish(c)
		if r.routes.Load() != routes {
			return fmt.Errorf("%w: there is a newer partition map", partition.ErrNotPrimary)
		}
	default:
		caller.Client, c.cancel = caller.Within(r.cfg.Timeout)
		r.inflight.add(c)
		defer r.inflight.finish(c)
	}
	resp, err := r.send(caller.Client, row.Primary, req)
	if err != nil {
		return fmt.Errorf("call %s: %w", routes.primaryName(p), err)
	}
	err = rpc.DecodeResponse(req, resp)
	if req, ok := req.(*rpc.Read); ok && len(req.Result.Record.Value) > wire.MaxCopied {
		req.Result.Source = &pooledResponse{resp}
	}
	return err
}

// send sends a question to another node and returns the reply.
func (r *Router) send(ctx context.Context, to partition.NodeID, req rpc.Call) ([]byte, error) {
	head, rest := rpc.EncodeRequest(req)
	if lane, longPoll := req.Lane(); !longPoll {
		return r.cfg.Net.Call(ctx, to, lane, head, rest)
	}
	return r.cfg.Net.Wait(ctx, to, append(head, rest...))
}

// pooledResponse is the reply that contains a value. Close gives its memory back.
type pooledResponse struct{ buf []byte }

// Close implements io.Closer.
func (l *pooledResponse) Close() error {
	wire.Release(l.buf)
	l.buf = nil
	return nil
}

func (cs *callSet) add(c *inflightCall) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.open == nil {
		cs.open = make(map[*inflightCall]struct{})
	}
	cs.open[c] = struct{}{}
}

// finish ends a call and forgets it.
func (cs *callSet) finish(c *inflightCall) {
	c.cancel()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.open, c)
}

// cancelStale ends the calls in partitions that have another term in m.
func (cs *callSet) cancelStale(m *partition.Map) {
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
	routes := r.routes.Load()
	r.inflight.mu.Lock()
	defer r.inflight.mu.Unlock()
	for c := range r.inflight.open {
		row := &routes.Table[c.partition]
		if row.Term == c.term && r.cfg.WhyUnserved(c.partition, time.Since(c.start)) == nil {
			continue
		}
		if c.staleTicks++; c.staleTicks > handoverGraceTicks || !slices.Contains(row.InSync, c.to) {
			c.cancel()
		}
	}
}

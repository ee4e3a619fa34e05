package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/wire"
)

// ErrNoPartition is partition.ErrUnavailable for a partition that the cluster does not have.
var ErrNoPartition = fmt.Errorf("%w: there is no partition", partition.ErrUnavailable)

// Routes is the newest map, with what this node knows of each partition in addition. Each new map comes with
// new Routes, so readers need no lock.
type Routes struct {
	*partition.Map               // nil: there is none yet
	Up             bool          // Map, or an earlier one, shows this node's present incarnation
	commits        []knownCommit // of each partition; all Routes share them
	next           chan struct{} // closed once there are newer Routes
}

// Routes returns the newest Routes.
func (r *Router) Routes() *Routes { return r.routes.Load() }

// Map returns the map that operations use, nil before there is one.
func (r *Router) Map() *partition.Map { return r.routes.Load().Map }

// Adopt gives the Router a newer map. Config.Here must have that map already. up: the map, or an earlier one,
// shows this node's present incarnation.
func (r *Router) Adopt(m *partition.Map, up bool) {
	old := r.routes.Load()
	at := &Routes{Map: m, Up: up, commits: old.commits, next: make(chan struct{})}
	if at.commits == nil {
		at.commits = make([]knownCommit, len(m.Table))
	}
	if old.Map != nil && m.Stamp > old.Stamp {
		now := time.Now()
		r.closed.seen.Store(&now)
	}
	r.routes.Store(at)
	r.waits.endOld(m)
	close(old.next)
}

// WaitFor returns the first Routes for which ready returns true. False: ctx or the Router has ended before.
func (r *Router) WaitFor(ctx context.Context, ready func(*Routes) bool) (*Routes, bool) {
	for {
		at := r.routes.Load()
		if ready(at) {
			return at, true
		}
		select {
		case <-at.next:
		case <-ctx.Done():
			return at, false
		case <-r.ctx.Done():
			return at, false
		}
	}
}

// Of returns the partition of a key.
func (at *Routes) Of(key []byte) partition.ID { return partition.Of(key, len(at.Table)) }

// Has returns ErrNoPartition unless the cluster has all these partitions. A client or an old node may ask for
// any number.
func (at *Routes) Has(partitions ...partition.ID) error {
	for _, p := range partitions {
		if int(p) >= len(at.Table) {
			return fmt.Errorf("%w %d in this cluster", ErrNoPartition, p)
		}
	}
	return nil
}

// checkLevel returns an error if the cluster still has a node that does not know the operation. The level never
// falls, so no earlier attempt has been sent.
func (at *Routes) checkLevel(op *partition.Op) error {
	if op.Kind != partition.OpAdd && !op.KeepEnd || at.Level >= partition.AddLevel {
		return nil
	}
	oldest := slices.MinFunc(at.Peers, func(a, b partition.Peer) int { return cmp.Compare(a.Level, b.Level) })
	return fmt.Errorf("%w: node %s has an older release, which cannot do this: upgrade it first", partition.ErrUnavailable, oldest.Name)
}

// info says which map an operation used.
func (at *Routes) info(p partition.ID) partition.Info {
	return partition.Info{Partition: p, Version: at.Version}
}

// primaryName returns the name of a partition's primary.
func (at *Routes) primaryName(p partition.ID) string {
	peer, _ := at.Peer(at.Table[p].Primary)
	return peer.Name
}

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

// Pauses between the attempts at one operation. The next one is twice as long. A newer map ends them early.
const (
	minPause = 5 * time.Millisecond
	maxPause = 100 * time.Millisecond
)

// retrier decides when to try one operation again, and when to give it up.
type retrier struct {
	rpc.Caller
	r        *Router
	pause    Backoff
	last     error // of the latest attempt
	unserved error // why no other attempt makes sense; see Config.WhyUnserved
	hadOldID bool  // an attempt was refused with partition.ErrOldID
}

func (r *Router) newRetrier(ctx context.Context) retrier {
	return retrier{r: r, Caller: rpc.NewCaller(ctx)}
}

// routes returns the newest routes. It waits until the map shows that this node is up.
func (t *retrier) routes() (*Routes, error) {
	if at := t.r.routes.Load(); at.Up {
		return at, nil
	}
	ctx, cancel := t.Within(t.r.cfg.Timeout)
	defer cancel()
	at, up := t.r.WaitFor(ctx, func(at *Routes) bool { return at.Up })
	switch {
	case up:
		return at, nil
	case t.r.ctx.Err() != nil:
		return nil, fmt.Errorf("%w: the node stops", partition.ErrUnavailable)
	}
	return nil, fmt.Errorf("%w: the partition map does not show this node yet", partition.ErrUnavailable)
}

// again reports whether to try once more after an attempt with the map in at ended with err. Before that it
// waits for a newer map, or for a short pause.
func (t *retrier) again(at *Routes, p partition.ID, err error) bool {
	t.last = err
	if errors.Is(err, partition.ErrOldID) && !t.hadOldID {
		t.hadOldID = true // the next attempt has a new ID, and nothing else was wrong
		return true
	}
	if t.unserved = t.r.cfg.WhyUnserved(p, time.Since(t.Begun)); t.unserved != nil {
		return false
	}
	ctx, cancel := t.Within(t.r.cfg.Timeout)
	defer cancel()
	return t.pause.Wait(ctx, at.next) && t.r.ctx.Err() == nil
}

// failure returns the error of an operation that is given up. It says what is known of the operation
// (verdict), and why the latest attempt failed. It wraps only verdict, because the latest error may promise
// more than is known of earlier attempts.
func (t *retrier) failure(verdict error) error {
	switch {
	case t.unserved != nil:
		return fmt.Errorf("%w: %w", verdict, t.unserved)
	case t.last == nil:
		return verdict
	case errors.Is(t.last, verdict):
		return t.last
	}
	return fmt.Errorf("%w; at last: %v", verdict, t.last)
}

// Backoff is a pause that doubles from 5 to 100 ms. The zero value is ready to use.
type Backoff struct{ last time.Duration }

// Wait waits until the pause is over or early is closed. False: ctx ended before.
func (b *Backoff) Wait(ctx context.Context, early <-chan struct{}) bool {
	b.last = min(max(2*b.last, minPause), maxPause)
	timer := time.NewTimer(b.last)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-early:
	case <-timer.C:
	}
	return true
}

package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// table carries out requests for keys, for kv.Table. They go to the node's current membership. If the
// node still has to import a key into the cluster, it does that first.
type table struct {
	gate      *gate
	imports   atomic.Pointer[importer.Importer] // nil if nothing is left to import
	refusal   func(*member.Member) string       // why clients are not let in; "" if they are
	awaitHold func(context.Context) error       // waits while a node that has started empty listens for its cluster
}

func (t *table) Get(ctx context.Context, key []byte, most int) (partition.Result, error) {
	ms, err := t.enter(ctx, key)
	if err != nil {
		return partition.Result{}, err
	}
	defer t.gate.leave()
	return ms.Host().Get(ctx, key, most)
}

func (t *table) Write(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	ms, err := t.enter(ctx, op.Key)
	if err != nil {
		return partition.Outcome{}, partition.Info{}, err
	}
	defer t.gate.leave()
	return ms.Host().Write(ctx, op)
}

// Batch carries out operations on different keys, for kv.Table. If this node still has to import any of
// the keys into the cluster, it does that first.
func (t *table) Batch(ctx context.Context, requests []*partition.Request) {
	ms, err := t.enter(ctx, nil)
	if err == nil {
		defer t.gate.leave()
		if imports := t.imports.Load(); imports != nil {
			group, ctx := errgroup.WithContext(ctx)
			for _, q := range requests {
				group.Go(func() error { return imports.ImportKey(ctx, q.Op.Key) })
			}
			err = group.Wait()
		}
		err = errors.Join(err, ms.AdmitRestores(requests))
	}
	if err == nil {
		ms.Host().Batch(ctx, requests)
		return
	}
	for _, q := range requests {
		q.Err = err
	}
}

// Await waits for a key, for kv.Table. A join or leave does not wait until Await returns. Await then
// goes on waiting in the other cluster.
func (t *table) Await(ctx context.Context, w *partition.Wait) error {
	for {
		ms, err := t.enter(ctx, w.Key)
		if err != nil {
			return err
		}
		open := t.gate.whileOpen()
		t.gate.leave()
		waiting, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(open, cancel)
		err = ms.Host().Await(waiting, w)
		stop()
		cancel()
		if err == nil || ctx.Err() != nil || open.Err() == nil {
			return err
		}
		w.Place, w.Term = 0, 0
	}
}

// List returns a page of a listing, for kv.Table. If this node still has to import keys into the
// cluster, it does that first. Otherwise a client would take a page without them for a complete one.
func (t *table) List(ctx context.Context, l partition.Listing) (partition.Page, error) {
	ms, err := t.enter(ctx, nil)
	if err != nil {
		return partition.Page{}, err
	}
	defer t.gate.leave()
	if imports := t.imports.Load(); imports != nil && !l.Own {
		if err := imports.AwaitAll(ctx); err != nil {
			return partition.Page{}, err
		}
	}
	return ms.Host().List(ctx, l)
}

// Count counts the keys of a listing, for kv.KeyCounter. It may take minutes, so a join or leave does not wait for it.
func (t *table) Count(ctx context.Context, l partition.Listing, add func(keys int) error) error {
	ms, err := t.enterImported(ctx)
	if err != nil {
		return err
	}
	return ms.Host().Count(ctx, l, add)
}

// enterImported passes through the gate for a long read, and waits until this node has imported all its keys
// into the cluster.
func (t *table) enterImported(ctx context.Context) (*member.Member, error) {
	ms, err := t.enter(ctx, nil)
	if err != nil {
		return nil, err
	}
	t.gate.leave()
	if imports := t.imports.Load(); imports != nil {
		err = imports.AwaitAll(ctx)
	}
	return ms, err
}

// Snapshot reads a partition as it stood at one moment, for kv.Table. A join or leave ends it.
func (t *table) Snapshot(
	ctx context.Context, p partition.ID, reserve func(bytes int) (func(), error), f func(partition.Page) error,
) error {
	return t.SnapshotOf(ctx, p, nil, reserve, f)
}

// SnapshotOf is Snapshot for the keys with a prefix.
func (t *table) SnapshotOf(
	ctx context.Context, p partition.ID, prefix []byte, reserve func(bytes int) (func(), error), f func(partition.Page) error,
) error {
	ms, err := t.enterImported(ctx)
	if err != nil {
		return err
	}
	return ms.Host().SnapshotOf(ctx, p, prefix, reserve, f)
}

// Feed tells of changes, for kv.Table. A join or leave ends it.
func (t *table) Feed(ctx context.Context, of partition.Feed, f func([]partition.Event) error) error {
	ms, err := t.enter(ctx, nil)
	if err != nil {
		return err
	}
	t.gate.leave()
	return ms.Host().Feed(ctx, of, f)
}

// enter enters the gate for a request about key. If this node still has to import the key into the cluster,
// it does that first. For a request that is about no key, key is nil.
func (t *table) enter(ctx context.Context, key []byte) (*member.Member, error) {
	if err := t.awaitHold(ctx); err != nil {
		return nil, err
	}
	ms, err := t.gate.enter(ctx)
	if err != nil {
		return nil, err
	}
	if err := kv.CheckCluster(ctx, ms.Record.Cluster); err != nil {
		t.gate.leave()
		return nil, err
	}
	if why := t.refusal(ms); why != "" {
		t.gate.leave()
		return nil, fmt.Errorf("%w: %s", partition.ErrUnavailable, why)
	}
	if imports := t.imports.Load(); imports != nil && key != nil {
		if err := imports.ImportKey(ctx, key); err != nil {
			t.gate.leave()
			return nil, err
		}
	}
	return ms, nil
}

// holdRequests lets new requests wait while the membership changes, and waits for the requests under way. It
// waits for a third of keyTimeout at most. Otherwise one request that hangs would fail all others.
func (t *table) holdRequests(ctx context.Context, reason string) {
	ctx, cancel := context.WithTimeout(ctx, keyTimeout/3)
	defer cancel()
	t.gate.hold(ctx, reason)
}

// reason returns why the node is not ready; "" if the search does not keep it from that.
func (s *search) reason() string { return s.now().why }

func (s *search) now() standing {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.standing
}

// refusal returns why clients are not let in to ms; "" if they are. They are refused while this node is alone
// and should be in a cluster.
func (s *search) refusal(ms *member.Member) string {
	if why := s.reason(); why != "" && ms.IsStandalone() {
		return why
	}
	return ""
}

// gate stands between requests for keys and the node's current membership.
//
//	state      requests                                         set by
//	open       enter                                            open
//	holding    wait; nothing of them has taken effect           newGate, hold
//	refusing   fail at once: the reason does not pass by itself refuse
//
// If the cluster has lost its majority, requests do not wait at a gate that holds, but fail at once (see
// stall).
//
// A join or leave calls hold, changes the membership when the last request has left, and opens the gate
// again. Its clients notice a pause of some milliseconds, and no error.
type gate struct {
	mu       sync.Mutex
	current  *member.Member  // where requests go; nil unless the gate is open
	opening  context.Context // ends when the gate is no longer open to current; nil before it has been open
	endOpen  context.CancelFunc
	inside   int           // requests that have entered and not left
	reason   string        // why the gate is not open, for users
	refusing bool          // requests fail at once while current is nil
	stalled  error         // why requests do not wait at a gate that holds; nil if they wait
	changed  chan struct{} // closed, and replaced, when the state changes or the last request leaves a gate that holds
}

func newGate(reason string) *gate {
	return &gate{reason: reason, changed: make(chan struct{})}
}

// enter waits until the gate is open, for keyTimeout at most, and returns the membership that the request is
// for. The caller calls leave afterwards. The error is partition.ErrUnavailable, with the gate's reason.
func (g *gate) enter(ctx context.Context) (*member.Member, error) {
	ms, changed, err := g.tryEnter()
	if ms != nil || err != nil {
		return ms, err
	}
	ctx, cancel := context.WithTimeout(ctx, keyTimeout)
	defer cancel()
	for ms == nil && err == nil {
		select {
		case <-changed:
			ms, changed, err = g.tryEnter()
		case <-ctx.Done():
			err = fmt.Errorf("%w: %s", partition.ErrUnavailable, g.whyClosed())
		}
	}
	return ms, err
}

// tryEnter enters an open gate, fails at one that refuses, and else returns the channel to wait for.
func (g *gate) tryEnter() (*member.Member, <-chan struct{}, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.current != nil:
		g.inside++
		return g.current, nil, nil
	case g.refusing:
		return nil, nil, fmt.Errorf("%w: %s", partition.ErrUnavailable, g.reason)
	case g.stalled != nil:
		return nil, nil, fmt.Errorf("%w: %s: %w", partition.ErrUnavailable, g.reason, g.stalled)
	}
	return nil, g.changed, nil
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside--
	if g.inside == 0 && g.current == nil {
		g.wakeLocked()
	}
}

func (g *gate) open(ms *member.Member) { g.set(ms, "", false) }

// refuse fails all requests from now on, those that wait included.
func (g *gate) refuse(reason string) { g.set(nil, reason, true) }

// hold lets requests wait. It returns when none is inside any more, or when ctx ends. Without ctx, one
// request that hangs would make all others time out.
func (g *gate) hold(ctx context.Context, reason string) {
	g.set(nil, reason, false)
	for {
		g.mu.Lock()
		inside, changed := g.inside, g.changed
		g.mu.Unlock()
		if inside == 0 {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// whileOpen returns a context that ends when the gate closes. The caller has entered the gate.
func (g *gate) whileOpen() context.Context {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.opening
}

// stall sets why a gate that holds will not open before an operator does something; nil if it will.
func (g *gate) stall(why error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stalled = why
	g.wakeLocked()
}

func (g *gate) set(ms *member.Member, reason string, refusing bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current != nil {
		g.endOpen()
	}
	if ms != nil {
		g.opening, g.endOpen = context.WithCancel(context.Background())
	}
	g.current, g.reason, g.refusing = ms, reason, refusing
	g.wakeLocked()
}

func (g *gate) wakeLocked() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// whyClosed returns why requests wait or are refused; "" if the gate is open.
func (g *gate) whyClosed() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == nil && !g.refusing && g.stalled != nil {
		return fmt.Sprintf("%s: %v", g.reason, g.stalled)
	}
	return g.reason
}

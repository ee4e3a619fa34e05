package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/notify"
)

// gate holds the node's life, and carries out its verdict: it passes requests for keys to the current membership, parks
// them, or refuses them.
//
// A join or leave calls hold, switches the membership once the last request has finished, and opens the gate again.
// Clients see a pause of some milliseconds, and no error.
type gate struct {
	now     atomic.Pointer[decided] // written under mu
	changed notify.Signal           // fires when the life changes, or the last request leaves a closed gate

	mu         sync.Mutex
	member     *member.Member  // where requests go; nil before the first open
	openCtx    context.Context // cancelled when the gate closes or reopens; nil before the first open
	cancelOpen context.CancelFunc
	inflight   int // requests that have entered and not left
}

// decided is a life with its verdict, which requests therefore need not compute.
type decided struct {
	life    life
	verdict verdict
}

func newGate() *gate {
	g := &gate{cancelOpen: func() {}}
	g.setLocked(newLife())
	return g
}

func (g *gate) life() life       { return g.now.Load().life }
func (g *gate) verdict() verdict { return g.now.Load().verdict }

// apply moves the life on by an event. reason explains the state that the event leads to.
func (g *gate) apply(e event, reason error) {
	g.update(func(l life) life { return l.after(e, reason) })
}

func (g *gate) update(change func(life) life) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.setLocked(change(g.life()))
}

func (g *gate) setLocked(l life) {
	g.now.Store(&decided{l, l.verdict()})
	if !l.is(phaseRunning) {
		g.cancelOpen()
	}
	g.changed.Fire()
}

// open sends requests to mbr from now on.
func (g *gate) open(mbr *member.Member) {
	g.update(func(l life) life {
		g.cancelOpen()
		g.member = mbr
		g.openCtx, g.cancelOpen = context.WithCancel(context.Background())
		return l.after(opened, nil)
	})
}

// hold applies the event that begins a switch of memberships, and lets the requests in flight finish. It waits for at
// most a third of requestTimeout, so that one hung request does not make the held requests time out.
func (g *gate) hold(ctx context.Context, e event, reason error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout/3)
	defer cancel()
	g.apply(e, reason)
	g.await(ctx, func() bool { return g.inflight == 0 })
}

// await waits until isDone, which runs under g.mu, returns true. It returns false if ctx is done first.
func (g *gate) await(ctx context.Context, isDone func() bool) bool {
	for {
		g.mu.Lock()
		done, changed := isDone(), g.changed.Next()
		g.mu.Unlock()
		if done {
			return true
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// enter waits while requests are held, for requestTimeout at most, and returns the current membership. Unless there is an
// error, the caller must call leave. The error wraps partition.ErrUnavailable.
func (g *gate) enter(ctx context.Context) (*member.Member, error) { return g.enterAs(ctx, pass) }

// enterAs is like enter, but also lets the request in under the given verdict.
func (g *gate) enterAs(ctx context.Context, also action) (*member.Member, error) {
	g.mu.Lock()
	mbr, isHeld, err := g.admitLocked(also)
	g.mu.Unlock()
	if !isHeld {
		return mbr, err
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	defer latency.Record(ctx, latency.Cause{What: "the node to start, join or leave"}, time.Now())
	g.await(ctx, func() bool {
		mbr, isHeld, err = g.admitLocked(also)
		return !isHeld
	})
	return mbr, err
}

// admitLocked counts a request as in flight if it passes.
func (g *gate) admitLocked(also action) (_ *member.Member, isHeld bool, _ error) {
	if v := &g.now.Load().verdict; v.requests != pass && v.requests != also {
		return nil, v.requests == hold, v.err
	}
	g.inflight++
	return g.member, false, nil
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inflight--
	if g.inflight == 0 && g.now.Load().verdict.requests != pass {
		g.changed.Fire()
	}
}

// whileOpen returns a context that is done when the gate closes. The caller has entered the gate.
func (g *gate) whileOpen() context.Context {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.openCtx
}

// awaitListening blocks while the node listens for a former cluster. If ctx is done first, it returns why requests wait.
func (g *gate) awaitListening(ctx context.Context) error {
	hasEnded := func() bool { return !g.now.Load().life.is(searchListening) }
	if hasEnded() || g.await(ctx, hasEnded) { // the first check takes no lock, and this is on the request path
		return nil
	}
	return g.verdict().err
}

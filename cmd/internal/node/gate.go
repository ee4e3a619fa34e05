package node

import (
	"context"
	"fmt"
	"sync"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

// holdRequests lets new requests wait while the membership changes, and waits for the requests under way. It
// waits for a third of requestTimeout at most. Otherwise one request that hangs would fail all others.
func (g *gate) holdRequests(ctx context.Context, reason string) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout/3)
	defer cancel()
	g.hold(ctx, reason)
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
	mu         sync.Mutex
	current    *member.Member  // where requests go; nil unless the gate is open
	openCtx    context.Context // ends when the gate is no longer open to current; nil before it has been open
	cancelOpen context.CancelFunc
	inflight   int           // requests that have entered and not left
	reason     string        // why the gate is not open, for users
	refusing   bool          // requests fail at once while current is nil
	stalled    error         // why requests do not wait at a gate that holds; nil if they wait
	changed    chan struct{} // closed, and replaced, when the state changes or the last request leaves a gate that holds
}

func newGate(reason string) *gate {
	return &gate{reason: reason, changed: make(chan struct{})}
}

// enter waits until the gate is open, for requestTimeout at most, and returns the membership that the request is
// for. The caller calls leave afterwards. The error is partition.ErrUnavailable, with the gate's reason.
func (g *gate) enter(ctx context.Context) (*member.Member, error) {
	mbr, changed, err := g.tryEnter()
	if mbr != nil || err != nil {
		return mbr, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	for mbr == nil && err == nil {
		select {
		case <-changed:
			mbr, changed, err = g.tryEnter()
		case <-ctx.Done():
			err = fmt.Errorf("%w: %s", partition.ErrUnavailable, g.closedReason())
		}
	}
	return mbr, err
}

// tryEnter enters an open gate, fails at one that refuses, and else returns the channel to wait for.
func (g *gate) tryEnter() (*member.Member, <-chan struct{}, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.current != nil:
		g.inflight++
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
	g.inflight--
	if g.inflight == 0 && g.current == nil {
		g.wakeLocked()
	}
}

func (g *gate) open(mbr *member.Member) { g.set(mbr, "", false) }

// refuse fails all requests from now on, those that wait included.
func (g *gate) refuse(reason string) { g.set(nil, reason, true) }

// hold lets requests wait. It returns when none is inside any more, or when ctx ends. Without ctx, one
// request that hangs would make all others time out.
func (g *gate) hold(ctx context.Context, reason string) {
	g.set(nil, reason, false)
	for {
		g.mu.Lock()
		inside, changed := g.inflight, g.changed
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
	return g.openCtx
}

// stall sets why a gate that holds will not open before an operator does something; nil if it will.
func (g *gate) stall(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stalled = err
	g.wakeLocked()
}

func (g *gate) set(mbr *member.Member, reason string, refusing bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current != nil {
		g.cancelOpen()
	}
	if mbr != nil {
		g.openCtx, g.cancelOpen = context.WithCancel(context.Background())
	}
	g.current, g.reason, g.refusing = mbr, reason, refusing
	g.wakeLocked()
}

func (g *gate) wakeLocked() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// closedReason returns why requests wait or are refused; "" if the gate is open.
func (g *gate) closedReason() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.current == nil && !g.refusing && g.stalled != nil {
		return fmt.Sprintf("%s: %v", g.reason, g.stalled)
	}
	return g.reason
}

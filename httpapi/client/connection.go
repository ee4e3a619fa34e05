package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"time"

	"pipelinedht/httpapi/frame"
)

// This file chooses how a request travels. Retries and failover are above it, and are the same for each way:
//
//	request                                  waits for the window   connection
//	for one key, with a small body           yes                    the shared one if it is open, or else its own
//	a batch of a few gets                    no                     as for one key
//	a transaction of few writes, no gets     yes                    as for one key
//	another small transaction                yes                    its own
//	a long poll, a large body, all others    no                     its own
//	a lock's renewal                         no                     its own
//	any, with DisableMerging                 no                     its own

// connectionKind says which connections an attempt may use.
type connectionKind uint8

const (
	anyConnection  connectionKind = iota
	openConnection                // none that would have to be dialled
	ownConnection                 // not the shared one
	newConnection                 // which a load balancer may hand to another node
)

// wrongConnection ends an attempt that has had no effect, for a reason that another connection to the node need not have.
type wrongConnection struct {
	reason string
	next   connectionKind
}

func (e *wrongConnection) Error() string { return e.reason }

// wrongConnectionOf returns nil for any other error, and if a proxy may have delivered the request all the same.
func wrongConnectionOf(err error) *wrongConnection {
	if errors.Is(err, ErrUnknown) {
		return nil
	}
	wrong, _ := errors.AsType[*wrongConnection](err)
	return wrong
}

var (
	errNotMerged       = &wrongConnection{"the request was not merged", ownConnection}
	errNeedsConnection = &wrongConnection{"there is no idle connection", ownConnection}
	errSharedIsOpen    = &wrongConnection{"a shared connection has opened", anyConnection}
	errClosed          = &wrongConnection{"the node has closed the connection", anyConnection}
)

// maxMergedBody is the largest body of a merged request. A larger one gains little, and would delay the others.
const maxMergedBody = 16 << 10

// isShort reports whether a node that is not overloaded normally answers the call at once.
func (c *call) isShort() bool {
	return (c.key() != "" || c.isAtomic() || c.isFewGets) && !c.isLongPoll() && len(c.body) <= frame.MaxBody
}

// isMergeable reports whether a short call may use the shared connection.
func (c *call) isMergeable() bool {
	return len(c.body) <= maxMergedBody && (!c.isAtomic() || c.isMergeableTxn())
}

// roundTrip sends the request when its window has room, and returns the response with any status.
func (a *attempt) roundTrip(fields []field) (*http.Response, error) {
	n := a.node
	a.ticket = ticket{patience: patienceOf(a.ctx, a.timeout), fastest: n.roundTrip.get()}
	if a.disableMerging || !a.call.isShort() || a.call.isUrgent || a.via == newConnection || a.ctx.Err() != nil {
		// Each of a Client's first calls may ask for the cluster at the same moment.
		return a.sendAlone(fields, &dialPacer{isPaced: a.call.path == readyPath && a.mayLeave && !a.disableMerging})
	}

	keys := a.call.txnKeys
	if keys == nil {
		keys = []string{a.call.key()}
	}
	if a.call.isFewGets { // they all count under the empty key, so in a window those that wait for a lock would hold up the others
		overlaps := n.hotKeys.add(keys, 1)
		defer n.hotKeys.add(keys, -1)
		return a.sendShort(fields, overlaps)
	}

	w := cmp.Or(n.hotKeys.windowFor(keys), &n.window)
	if err := w.enter(a.ctx, &a.ticket); err != nil {
		return nil, err
	}

	n.hotKeys.add(keys, 1)
	resp, err := a.sendShort(fields, a.ticket.ahead > 0 || w.isForKey)
	hasTurnedHot := n.hotKeys.add(keys, -1) && !w.isForKey

	end := saysNothing
	if err == nil && !hasTurnedHot {
		end = answered
	} else if a.hasGivenUp() && !hasTurnedHot {
		end = gaveUp
	}
	w.leave(&a.ticket, end)
	return resp, err
}

// sendShort merges a request if it can.
func (a *attempt) sendShort(fields []field, overlaps bool) (*http.Response, error) {
	// A caller that traces its request expects the events of net/http.
	isMergeable := a.call.isMergeable() && httptrace.ContextClientTrace(a.ctx) == nil
	mayMerge := isMergeable && a.via != ownConnection
	l := &a.node.link
	shared := l.sharedConn()
	if mayMerge && shared != nil && (a.node.isNear() || shared.fitsFarLink()) {
		resp, err := shared.roundTrip(a.ctx, a.call, fields, &a.sent)
		if err != nil && !a.call.isWrite() && a.ctx.Err() == nil {
			err = errNotMerged // net/http also repeats a read when its connection breaks
		}
		return resp, err
	}

	asks := isMergeable && overlaps && l.shouldAsk()
	if asks {
		fields = append(fields, field{"Connection", frame.Option})
	}
	resp, err := a.sendAlone(fields, &dialPacer{isPaced: true, prefersShared: mayMerge && shared == nil})
	if asks && err == nil {
		l.learn(a.node, resp)
	}
	return resp, err
}

// sendAlone sends a request by net/http.
func (a *attempt) sendAlone(fields []field, pacer *dialPacer) (*http.Response, error) {
	p := a.cluster.pool
	pacer.attempt = a
	var use connUse
	defer p.handoffs.release(&use)
	ctx := p.handoffs.trace(context.WithValue(a.ctx, dialPacerKey{}, pacer), &use, &a.sent)

	req, err := http.NewRequestWithContext(ctx, a.call.method, a.node.url(a.call.uri()), bytes.NewReader(a.call.body))
	if err != nil { // it quotes the URL, which may have a token as its password
		return nil, fmt.Errorf("%q is an invalid address: give host:port or https://host:port", withoutPassword(a.node.address))
	}
	for _, f := range fields {
		req.Header[f.name] = append(req.Header[f.name], f.value)
	}

	// A node never redirects.
	sender := http.Client{Transport: p.transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	if a.via == newConnection {
		sender.Transport = p.singleUse()
	}
	resp, err := sender.Do(req)
	if err == nil {
		return resp, nil
	}

	if use.wasClosed && a.ctx.Err() == nil {
		err = errClosed
	}
	if wrong, ok := errors.AsType[*wrongConnection](err); ok {
		a.sent.Store(false) // net/http takes another connection for a write only while it has sent none of it
		return nil, wrong
	}
	return nil, errors.Unwrap(err) // a *url.Error adds the method and the URL, which Error already has
}

// patienceOf returns how long a caller waits for an attempt with this timeout.
func patienceOf(ctx context.Context, timeout time.Duration) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return timeout
	}
	return min(timeout, time.Until(deadline))
}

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

// This file chooses the connection for a request, and whether the request passes through the concurrency limiter.
// Retries and failover work the same way in all cases.
//
//	request                                  limiter   connection
//	for one key, with a small body           yes       multiplexed if that is open, otherwise HTTP
//	a batch of a few gets                    no        as for one key
//	a transaction of few writes, no gets     yes       as for one key
//	a transaction of few reads, no writes    yes       as for one key
//	another small transaction                yes       HTTP
//	a long poll, a large body, all others    no        HTTP
//	a lock's renewal                         no        HTTP
//	any, with DisableMerging                 no        HTTP

// connectionKind says which connections an attempt may use.
type connectionKind uint8

const (
	anyConnection  connectionKind = iota
	openConnection                // only a connection that is already open
	httpConnection                // any connection except the multiplexed one
	newConnection                 // a fresh connection, which a load balancer may route to another node
)

// wrongConnection is the error of an attempt that had no effect, and may succeed on another connection to the same
// node.
type wrongConnection struct {
	reason string
	next   connectionKind
}

func (e *wrongConnection) Error() string { return e.reason }

// wrongConnectionOf returns the *wrongConnection in err. It returns nil if there is none, or if a proxy may have
// delivered the request anyway.
func wrongConnectionOf(err error) *wrongConnection {
	if errors.Is(err, ErrUnknown) {
		return nil
	}
	wrong, _ := errors.AsType[*wrongConnection](err)
	return wrong
}

var (
	errNotMuxed        = &wrongConnection{"the request was not merged", httpConnection}
	errNeedsConnection = &wrongConnection{"there is no idle connection", httpConnection}
	errMuxIsOpen       = &wrongConnection{"a shared connection has opened", anyConnection}
	errClosed          = &wrongConnection{"the node has closed the connection", anyConnection}
)

// maxMuxBody is the largest body of a multiplexed request, in bytes. Larger requests gain little, and would delay the
// others.
const maxMuxBody = 16 << 10

// isShort reports whether a node normally responds to the call at once, unless it is overloaded.
func (c *call) isShort() bool {
	return (c.key() != "" || c.isAtomic() || c.isFewGets) && !c.isLongPoll() && len(c.body) <= frame.MaxBody
}

// canMux reports whether a short call may use the multiplexed connection.
func (c *call) canMux() bool {
	return len(c.body) <= maxMuxBody && (!c.isAtomic() || c.canMuxTxn())
}

// roundTrip waits for the concurrency limiter if necessary, sends the request, and returns the response, whatever its
// status.
func (a *attempt) roundTrip(fields []field) (*http.Response, error) {
	n := a.node
	a.ticket = ticket{timeout: effectiveTimeout(a.ctx, a.timeout), fastest: n.roundTrip.get()}
	if a.disableMux || !a.call.isShort() || a.call.isLockRenewal || a.via == newConnection || a.ctx.Err() != nil {
		// Pace the dials of readiness probes, because each of a new Client's concurrent calls may send one.
		return a.sendHTTP(fields, &dialPacer{isPaced: a.call.path == readyPath && a.mayFailOver && !a.disableMux})
	}

	keys := a.call.txnKeys
	if keys == nil {
		keys = []string{a.call.key()}
	}
	// Batches of gets bypass the limiter. hotKeys counts them all under the empty key, so they would share one limiter,
	// in which batches waiting for a locked key would block the others.
	if a.call.isFewGets {
		overlaps := n.hotKeys.add(keys, 1)
		defer n.hotKeys.add(keys, -1)
		return a.sendShort(fields, overlaps)
	}

	w := cmp.Or(n.hotKeys.limiterFor(keys), &n.limiter)
	if err := w.enter(a.ctx, &a.ticket); err != nil {
		return nil, err
	}

	n.hotKeys.add(keys, 1)
	resp, err := a.sendShort(fields, a.ticket.ahead > 0 || w.isForKey)
	hasTurnedHot := n.hotKeys.add(keys, -1) && !w.isForKey

	signal := signalNone
	if err == nil && !hasTurnedHot {
		signal = signalResponse
	} else if a.wasAbandoned() && !hasTurnedHot {
		signal = signalTimeout
	}
	w.leave(&a.ticket, signal)
	return resp, err
}

// sendShort sends a short call, on the multiplexed connection if possible. overlaps says that other calls are in
// flight, which makes it worth opening that connection.
func (a *attempt) sendShort(fields []field, overlaps bool) (*http.Response, error) {
	// A caller that traces its request expects the events of net/http.
	canMux := a.call.canMux() && httptrace.ContextClientTrace(a.ctx) == nil
	mayMux := canMux && a.via != httpConnection
	l := &a.node.link
	mux := l.muxConn()
	if mayMux && mux != nil && (a.node.isNear() || mux.fitsFarLink()) {
		resp, err := mux.roundTrip(a.ctx, a.call, fields, &a.sent)
		if err != nil && !a.call.isWrite() && a.ctx.Err() == nil {
			err = errNotMuxed // retry the read over HTTP, as net/http does after a broken connection
		}
		return resp, err
	}

	asks := canMux && overlaps && l.shouldAsk()
	if asks {
		fields = append(fields, field{"Connection", frame.Option})
	}
	resp, err := a.sendHTTP(fields, &dialPacer{isPaced: true, prefersMux: mayMux && mux == nil})
	if asks && err == nil {
		l.learn(a.node, resp)
	}
	return resp, err
}

// sendHTTP sends a request with net/http.
func (a *attempt) sendHTTP(fields []field, pacer *dialPacer) (*http.Response, error) {
	p := a.cluster.pool
	pacer.attempt = a
	var use connUse
	defer p.handoffs.release(&use)
	ctx := p.handoffs.trace(context.WithValue(a.ctx, dialPacerKey{}, pacer), &use, &a.sent)

	req, err := http.NewRequestWithContext(ctx, a.call.method, a.node.url(a.call.uri()), bytes.NewReader(a.call.body))
	if err != nil { // err quotes the URL, whose password may be a token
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
		a.sent.Store(false) // net/http moves a write to another connection only if it has sent nothing
		return nil, wrong
	}
	return nil, errors.Unwrap(err) // a *url.Error adds the method and the URL, which Error already has
}

// effectiveTimeout returns timeout or the time until ctx's deadline, whichever is shorter.
func effectiveTimeout(ctx context.Context, timeout time.Duration) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return timeout
	}
	return min(timeout, time.Until(deadline))
}

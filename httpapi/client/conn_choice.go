package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"time"

	"pipelinedht/httpapi/frame"
)

// This file chooses the connection for a request, and whether the request passes through the concurrency limiter.
// The table shows the usual choice. Traced calls and some calls to a distant node use HTTP, and an attempt that needs a
// new connection also skips the limiter.
//
//	request                                  limiter   connection
//	for one key, with a small body           yes       multiplexed if that is open, otherwise HTTP
//	a batch of a few gets                    own       as for one key
//	a transaction of few writes, no gets     yes       as for one key
//	a transaction of few reads, no writes    yes       as for one key
//	another small transaction                yes       HTTP
//	a long poll, a large body, all others    no        HTTP
//	a lock's renewal                         no        HTTP
//	any, with DisableMerging                 no        HTTP

// connectionKind says which connections an attempt may use.
type connectionKind uint8

const (
	anyConnection       connectionKind = iota
	openConnection                     // only a connection that is already open
	openOrNewConnection                // like anyConnection, after openConnection has failed
	httpConnection                     // any connection except the multiplexed one
	newConnection                      // a fresh connection, which a load balancer may route to another node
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
	errNotMuxed        = &wrongConnection{"the request could not use the multiplexed connection", httpConnection}
	errNeedsConnection = &wrongConnection{"there is no idle connection", openOrNewConnection}
	errMuxUnavailable  = &wrongConnection{"the multiplexed connection takes no more requests", anyConnection}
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
	a.ticket = ticket{timeout: effectiveTimeout(a.ctx, a.timeout)}
	if a.disableMux || !a.call.isShort() || a.call.isLockRenewal || a.via == newConnection || a.ctx.Err() != nil {
		return a.sendPaced(fields, false)
	}

	if a.call.isFewGets {
		return a.sendFewGets(fields)
	}

	keys := a.call.txnKeys
	if keys == nil {
		keys = []string{a.call.key()}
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

// sendFewGets implements roundTrip for a short batch of gets. hotKeys does not track the keys of batches, so a timeout may
// only mean that one key is locked. Batches therefore have their own limiter, which only late responses reduce.
func (a *attempt) sendFewGets(fields []field) (*http.Response, error) {
	w := &a.node.batchLimiter
	if err := w.enter(a.ctx, &a.ticket); err != nil {
		return nil, err
	}

	resp, err := a.sendShort(fields, a.ticket.ahead > 0)
	signal := signalNone
	if err == nil {
		signal = signalResponse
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
	a.cluster.pool.transports() // retires a multiplexed connection whose certificate was renewed
	l := &a.node.link
	if mux := l.available(); mayMux && mux != nil && (a.node.isNear() || mux.fitsFarLink()) {
		return a.sendMuxed(mux, fields)
	}

	a.asksForMux = canMux && (overlaps || a.asksForMux)
	return a.sendPaced(fields, mayMux)
}

func (a *attempt) sendMuxed(mux *muxConn, fields []field) (*http.Response, error) {
	resp, err := mux.roundTrip(a.ctx, a.call, fields, &a.sent)
	if err != nil && err != errMuxUnavailable && !a.call.isWrite() && a.ctx.Err() == nil {
		err = errNotMuxed // retry the read over HTTP, as net/http does after a broken connection
	}
	return resp, err
}

// dialRule says whether a request that finds no idle connection may dial. The zero value always allows it.
type dialRule struct {
	isForbidden bool
	pacer       *dialPacer
	attemptCtx  context.Context // set with pacer; net/http dials with a context that outlives the request
}

type dialRuleKey struct{}

func (r dialRule) dial(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	switch {
	case r.isForbidden:
		return nil, errNeedsConnection
	case r.pacer != nil:
		return r.pacer.dial(ctx, r.attemptCtx, dial, network, address)
	}
	return dial(ctx, network, address)
}

func (a *attempt) dialRule() dialRule {
	switch {
	case a.via == openConnection:
		return dialRule{isForbidden: true}
	case a.call.isLockRenewal || a.via == newConnection:
		return dialRule{}
	case a.call.isLongPoll() || a.call.isWatch || !a.call.isForAnyNode():
		return dialRule{pacer: &a.node.sidePacer, attemptCtx: a.ctx}
	}
	return dialRule{pacer: &a.node.pacer, attemptCtx: a.ctx}
}

// sendPaced sends a request on the first connection that it can get: an idle one, a new one or, with mayMux, the
// multiplexed one.
func (a *attempt) sendPaced(fields []field, mayMux bool) (*http.Response, error) {
	rule := a.dialRule()
	if rule.pacer == nil {
		return a.sendHTTP(fields, rule)
	}

	w := newWaiter(a.ctx, a.timeout)
	err := rule.pacer.awaitEarlierCalls(a.ctx, w)
	for isDelayed := w.woken != nil; err == nil; isDelayed = true {
		if mux := a.node.link.available(); isDelayed && mayMux && mux != nil {
			rule.wakeNext()
			return a.sendMuxed(mux, fields)
		}

		// Each of a new Client's concurrent calls sends a readiness probe, so a queue of probes announces many calls.
		a.asksForMux = a.asksForMux || (isDelayed && a.call.path == readyPath && !a.disableMux)

		var resp *http.Response
		start := time.Now()
		if resp, err = a.sendHTTP(fields, rule); err != errNoTurn {
			if !a.call.isLongPoll() { // a long poll can succeed with far less time than the last one took
				rule.pacer.recordService(time.Since(start))
			}
			if !a.sent.Load() {
				rule.wakeNext()
			}
			return resp, err
		}
		err = rule.pacer.await(a.ctx, w)
	}
	return nil, err
}

// wakeNext is called when a request has stopped looking for a connection. See dialPacer.await.
func (r dialRule) wakeNext() {
	if r.pacer != nil {
		r.pacer.wake(1)
	}
}

// sendHTTP sends a request with net/http.
func (a *attempt) sendHTTP(fields []field, rule dialRule) (*http.Response, error) {
	p := a.cluster.pool
	var use connUse
	defer p.handoffs.release(&use)
	ctx := p.handoffs.trace(context.WithValue(a.ctx, dialRuleKey{}, rule), &use, func() {
		a.sent.Store(true)
		rule.wakeNext()
	})

	req, err := http.NewRequestWithContext(ctx, a.call.method, a.node.url(a.call.uri()), bytes.NewReader(a.call.body))
	if err != nil { // err quotes the URL, whose password may be a token
		return nil, fmt.Errorf("%q is an invalid address: give host:port or https://host:port", withoutPassword(a.node.address))
	}
	for _, f := range fields {
		req.Header[f.name] = append(req.Header[f.name], f.value)
	}
	asks := a.asksForMux && a.node.link.shouldAsk()
	if asks {
		req.Header.Set("Connection", frame.Option)
	}

	// A node never redirects.
	transports := p.transports()
	sender := http.Client{Transport: transports.main, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	if a.via == newConnection {
		sender.Transport = transports.singleUse()
	}
	resp, err := sender.Do(req)
	if err == nil {
		if asks {
			a.node.link.learn(a.node, resp)
		}
		return resp, nil
	}

	// A *url.Error adds the method and the URL, which Error already has. Look no deeper, because err may be the
	// context's cause, and so the error of another call.
	err = errors.Unwrap(err)
	if use.wasClosed && a.ctx.Err() == nil {
		err = errClosed
	}
	if _, isWrong := err.(*wrongConnection); isWrong || err == errNoTurn {
		a.sent.Store(false) // net/http moves a write to another connection only if it has sent nothing
	}
	return nil, err
}

// effectiveTimeout returns timeout or the time until ctx's deadline, whichever is shorter.
func effectiveTimeout(ctx context.Context, timeout time.Duration) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return timeout
	}
	return min(timeout, time.Until(deadline))
}

package client

import (
	"bytes"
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
//	a small transaction                      yes                    its own
//	a long poll, a large body, all others    no                     its own
//	any, with DisableMerging                 no                     its own

// maxMergedBody is the largest body of a merged request. A larger one gains little, and would delay the others.
const maxMergedBody = 16 << 10

// isShort reports whether a node that is not overloaded normally answers the call at once.
func (c *call) isShort() bool {
	return (c.key() != "" || c.isAtomic()) && !c.isLongPoll() && len(c.body) <= frame.MaxBody
}

// roundTrip sends a request to c's own node, and returns the response with any status.
func (e *exchange) roundTrip(ctx context.Context, c *Client, call *call, fields []field) (*http.Response, error) {
	if c.DisableMerging || !call.isShort() || ctx.Err() != nil {
		return e.sendAlone(ctx, c, call, fields)
	}

	l := c.link()
	e.ticket = ticket{key: call.key(), patience: call.patience}
	err := l.window.enter(ctx, &e.ticket)
	var resp *http.Response
	if err == nil {
		resp, err = e.sendShort(ctx, c, l, call, fields)
		l.window.leave(&e.ticket, err == nil, err != nil && ctx.Err() != nil)
	}

	e.overtaken = err != nil && ctx.Err() != nil && l.window.isServingOthers(e.ticket.since)
	return resp, err
}

// sendShort merges a request if it can.
func (e *exchange) sendShort(ctx context.Context, c *Client, l *link, call *call, fields []field) (*http.Response, error) {
	// A caller that traces its request expects the events of net/http.
	mayMerge := call.key() != "" && len(call.body) <= maxMergedBody && httptrace.ContextClientTrace(ctx) == nil
	shared := l.sharedConn()
	if mayMerge && shared != nil {
		resp, err := shared.roundTrip(ctx, call, fields, &e.sent)
		isLostRead := err != nil && !call.isWrite() && ctx.Err() == nil // net/http also repeats one when its connection breaks
		if err != errNotMerged && !isLostRead {
			return resp, err
		}
	}

	asks := mayMerge && e.ticket.ahead > 0 && l.shouldAsk()
	ownFields := fields
	if asks {
		ownFields = append(fields, field{"Connection", frame.Option})
	}

	pacer := &dialPacer{patience: call.patience, prefersShared: mayMerge && shared == nil}
	resp, err := e.sendAlone(c.withPacedDials(ctx, pacer), c, call, ownFields)
	if errors.Is(err, errSharedIsOpen) { // net/http dials for a write only while it has sent none of it
		return e.sendShort(ctx, c, l, call, fields)
	}
	if asks && err == nil {
		l.learn(c, resp)
	}
	return resp, err
}

// sendAlone sends a request by net/http.
func (e *exchange) sendAlone(ctx context.Context, c *Client, call *call, fields []field) (*http.Response, error) {
	var use connUse
	defer c.handoffs.release(&use)
	req, err := http.NewRequestWithContext(c.handoffs.trace(ctx, &use, &e.sent), call.method, c.url(call.uri()), bytes.NewReader(call.body))
	if err != nil { // it quotes the URL, which may have a token as its password
		return nil, fmt.Errorf("%v has an invalid address: give host:port or https://host:port", c)
	}

	for _, f := range fields {
		req.Header[f.name] = append(req.Header[f.name], f.value)
	}

	resp, err := c.http.Do(req)
	if err != nil && use.wasClosed && ctx.Err() == nil {
		return e.sendAlone(ctx, c, call, fields)
	}
	return resp, err
}

// patienceOf returns how long a caller waits for an attempt with this timeout.
func patienceOf(ctx context.Context, timeout time.Duration) time.Duration {
	deadline, ok := ctx.Deadline()
	if !ok {
		return timeout
	}
	return min(timeout, time.Until(deadline))
}

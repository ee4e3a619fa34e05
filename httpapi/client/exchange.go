package client

import (
	"context"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// exchange is one request in flight, from its dial to the end of its response. It tells the node's health what it hears.
// If the node falls silent while another one responds, it aborts the request, provided that a retry is safe.
type exchange struct {
	sent      atomic.Bool // the request has got a connection, so it may have reached the node
	ticket    ticket      // of a short call
	overtaken bool        // the caller has given up while the node was answering others

	// The others are set only if the request can fail over.
	node       *nodeHealth
	others     *topology
	repeatable bool
	isWatch    bool
	abort      context.CancelCauseFunc
	body       io.ReadCloser

	mu           sync.Mutex
	timer        *time.Timer // runs check; nil once the exchange has ended
	waitingSince time.Time   // for the node, in a watch; zero while its caller is busy
}

// send sends the request of a call to c's own node.
func (e *exchange) send(ctx context.Context, c *Client, call *call, fields []field) (*http.Response, error) {
	if c.health == nil || ctx.Err() != nil {
		return e.roundTrip(ctx, c, call, fields)
	}

	e.begin(c, call)
	resp, err := e.roundTrip(ctx, c, call, fields)
	if err == nil {
		e.node.recordLife(resp.Header)
		_, hasEnded := resp.Body.(*mergedResponse)
		if hasEnded {
			e.end()
		} else {
			e.body = resp.Body
			resp.Body = e
		}
		return resp, nil
	}

	e.end()
	switch gaveUp := ctx.Err() != nil; {
	case len(e.others.nodes()) < 2, e.overtaken:
	case gaveUp && call.isLongPoll(): // which is normal, but polls shorter than probeAfter must notice silence, too
		e.node.probeIfDue()
	case gaveUp, !e.sent.Load() && !needsConnection(err):
		e.node.suspect()
	}
	return nil, err
}

func (e *exchange) begin(c *Client, call *call) {
	e.node = c.health
	e.others = c.fallback
	e.repeatable = call.isRetryable() || c.toleratesDoubt
	e.isWatch = call.isWatch
	e.abort = call.abort

	e.mu.Lock()
	defer e.mu.Unlock()
	e.timer = time.AfterFunc(probeAfter, e.check)
	if e.isWatch {
		e.waitingSince = time.Now()
	}
}

func (e *exchange) end() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.timer != nil {
		e.timer.Stop()
		e.timer = nil
	}
}

// check runs at intervals while the exchange lasts.
func (e *exchange) check() {
	failsOver := e.shouldFailOver() || e.shouldMoveWatch()

	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case e.timer == nil:
	case failsOver:
		e.abort(errIdle)
	default:
		e.timer.Reset(probeAfter)
	}
}

// shouldFailOver also probes for a request that has to stay, so that new ones avoid a silent node.
func (e *exchange) shouldFailOver() bool {
	nodes := e.others.nodes()
	if len(nodes) < 2 || e.node.isAlive() {
		return false
	}

	// If no node responds, the fault may be in this machine's network, and the connection may well outlast it.
	hasAlternative := slices.ContainsFunc(nodes, func(other *nodeHealth) bool { return other != e.node && other.isAlive() })
	isSafe := e.repeatable || !e.sent.Load()
	return hasAlternative && isSafe && e.node.state() == nodeSilent
}

// shouldMoveWatch reports whether a watch hears nothing from a sick node, while another one is well. A network that loses
// only large packets blocks the watch for good, but lets probes pass.
func (e *exchange) shouldMoveWatch() bool {
	e.mu.Lock()
	isQuiet := !e.waitingSince.IsZero() && time.Since(e.waitingSince) >= probeAfter
	e.mu.Unlock()
	if !isQuiet || !e.node.isBypassed() {
		return false
	}

	// Only the present counts, because a cluster may blame the healthy end of a link at first.
	return slices.ContainsFunc(e.others.nodes(), func(other *nodeHealth) bool { return other.isAlive() && !other.isBypassed() })
}

func (e *exchange) setWaitingSince(t time.Time) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.waitingSince = t
}

// Read reads the body of the response.
func (e *exchange) Read(p []byte) (int, error) {
	if e.isWatch {
		e.setWaitingSince(time.Now())
		defer e.setWaitingSince(time.Time{})
	}

	n, err := e.body.Read(p)
	if n > 0 {
		e.node.recordLife(nil)
	}
	return n, err
}

// Close closes the body of the response.
func (e *exchange) Close() error {
	e.end()
	return e.body.Close()
}

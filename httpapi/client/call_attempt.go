package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/frame"
	"pipelinedht/httpapi/record/lines"
)

// attempt is one request to one node, from the dial to the end of the response. It updates the node's health as data
// arrives. If the node becomes unresponsive while another node responds, the attempt aborts its request, provided that
// a retry is safe.
type attempt struct {
	session         // session.node is the destination
	call            *call
	via             connectionKind
	timeout         time.Duration // idle timeout of sendAndRead
	timeLeft        time.Duration // time from the start of the attempt to the caller's deadline
	isRouted        bool          // the node was picked as the key's primary
	isFirstDelivery bool          // no other attempt of this call can have taken effect
	uploadStart     time.Time     // when sendAndRead began to send a large body; otherwise zero

	ctx   context.Context
	abort context.CancelCauseFunc

	ticket      ticket
	asksForMux  bool        // an HTTP request may ask the node for a multiplexed connection
	sent        atomic.Bool // the request was given a connection, so it may have reached the node
	isReceiving atomic.Bool // body data has arrived since the hedge last checked
	nodeWasBusy bool        // the attempt timed out while the node was responding to other calls
	body        io.ReadCloser

	mu           sync.Mutex
	timer        *time.Timer // runs check; nil if the session cannot fail over, or the attempt has ended
	isOverdue    bool        // the attempt has waited probeAfter for a primary, and is counted in node.overdue
	waitingSince time.Time   // when a watch began to wait for data; zero while its caller is busy
}

// sendAndRead sends the request, and reads the whole response.
func (a *attempt) sendAndRead() (body []byte, header http.Header, err error) {
	var idle *time.Timer
	if a.timeout < a.timeLeft { // a timer that can never fire would still cost a short call 3 % of its CPU
		idle = time.AfterFunc(a.timeout, func() { a.abort(errIdle) })
		defer idle.Stop()
	}
	if a.call.uploadTime() > 0 {
		a.uploadStart = time.Now()
	}

	resp, err := a.send()
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()

	if muxed, ok := resp.Body.(*muxResponse); ok {
		return muxed.Bytes(), resp.Header, nil
	}
	var in io.Reader = resp.Body
	if idle != nil {
		in = idleReader{in, idleTimer{idle, a.abort}, a.timeout}
	}
	if a.call.statusOnly {
		body, err = readBody(io.LimitReader(in, maxIgnoredBody), -1, nil)
	} else {
		body, err = readBody(in, resp.ContentLength, a.call.scratch)
		if err == nil {
			body, err = a.call.wholeBody(body, resp.Header)
		}
	}

	// A 2xx status proves that a write took effect, so ignore a failure to read its body, which is usually empty. A
	// partial body is still an error, because the truncated sum of an Add would be a wrong number.
	if err != nil && (!a.call.isWrite() || len(body) > 0 || errors.Is(err, lines.ErrTooLong)) {
		return nil, nil, a.call.fail(fmt.Errorf("cannot read the response: %w", err), true)
	}
	return body, resp.Header, nil
}

// readBody reads a response body. length is -1 if unknown. Memory for a large body is allocated only as the bytes
// arrive.
func readBody(in io.Reader, length int64, scratch *scratchBuffer) ([]byte, error) {
	if length < 0 || length > largeBody {
		return lines.ReadAll(in)
	}
	body := scratch.take(int(length))
	n, err := io.ReadFull(in, body)
	return body[:n], err
}

// send sends the request, and returns the response if it is a 2xx, or has the results of an aborted transaction. The
// caller closes its body.
func (a *attempt) send() (*http.Response, error) {
	call := a.call
	pool := a.cluster.pool
	config, err := pool.tlsFiles.current()
	if config == nil && a.node.scheme == "https" {
		return nil, call.fail(invalidRequest{err}, false)
	}

	const usualFields = 8
	fields := a.appendFields(make([]field, 0, usualFields), call)
	for _, f := range fields {
		if !frame.IsValidValue(f.value) {
			return nil, call.fail(invalidRequest{fmt.Errorf("the header %s has a line break or another control character", f.name)}, false)
		}
	}
	if call.layout != nil && a.isFirstDelivery {
		if err := a.confirmCluster(); err != nil {
			return nil, err
		}
	}

	resp, err := a.exchange(fields)
	if err != nil {
		isRefused := a.ctx.Err() == nil && isExpiryAlert(err)
		if isRefused && hasExpired(pool.transports().config) { // otherwise the node's clock is wrong, so try another node
			err = errExpired
			if a.token == "" { // a token still works on the open connections, so a retry may succeed
				err = invalidRequest{err}
			}
		} else if a.ctx.Err() == nil && a.sent.Load() && hasExpired(config) {
			err = fmt.Errorf("%w; %v", err, errExpired) // an upload can break before the node's alert is read
		}
		return nil, call.fail(err, a.sent.Load() && !isRefused)
	}
	if (resp.StatusCode/100 == 2 || call.isAborted(resp)) && call.isFromNode(resp.Header) {
		pool.fence.learn(call.path, resp.Header)
		return resp, nil
	}

	defer resp.Body.Close()
	switch {
	case isDismissal(resp):
		return nil, call.fail(errClosed, call.proxyMayRetry())
	case call.isLongPoll() && isRetryLater(resp) && pool.transports().config != config:
		return nil, call.fail(errClosed, call.proxyMayRetry()) // the old certificate may have expired during the wait
	case resp.StatusCode/100 == 2:
		return nil, call.fail(errNoNode, true)
	}

	err = call.responseError(resp, a.node.address)
	if hasCode(err, errcode.Unauthenticated) && a.token == "" && hasExpired(config) {
		err.(*Error).Err = errExpired // for awaitsRenewal
	}
	return nil, err
}

// isDismissal reports whether resp is the 408 that a node sends when it closes an idle connection. The node has not
// executed a request that was in transit at that moment. If there is no such request, net/http silently discards the
// 408.
func isDismissal(resp *http.Response) bool {
	return resp.StatusCode == http.StatusRequestTimeout && resp.Header.Get(errcode.Header) == errcode.Unavailable
}

// exchange calls roundTrip, and monitors the node's health while it waits.
func (a *attempt) exchange(fields []field) (*http.Response, error) {
	start := time.Now()
	monitorsNode := a.mayFailOver && a.ctx.Err() == nil
	if monitorsNode {
		a.begin(start)
	}

	a.restartIdleTimer()
	resp, err := a.roundTrip(fields)
	if err != nil {
		a.end()
		if monitorsNode {
			a.suspectIfUnresponsive(err, time.Since(start))
		}
		return nil, err
	}

	if !a.call.isLongPoll() {
		a.node.roundTrip.observe(time.Since(start))
	}
	a.node.recordActivity(resp.Header, a.call.isForAnyNode())
	if _, isWhole := resp.Body.(*muxResponse); isWhole {
		a.end()
	} else {
		a.body, resp.Body = resp.Body, a
	}
	return resp, nil
}

// restartIdleTimer gives the node time for its next bytes. It always allows for the whole upload, because a node sends
// the first results of a batch while the rest is still arriving.
func (a *attempt) restartIdleTimer() {
	if a.idle != nil {
		a.idle.Reset(idleTimeout + a.call.uploadTime())
	}
}

// wasAbandoned reports whether the attempt timed out or was cancelled before its call had a result.
func (a *attempt) wasAbandoned() bool {
	return a.ctx.Err() != nil && context.Cause(a.ctx) != errAnswered
}

// suspectIfUnresponsive marks the node as suspect after a timeout or a connection failure. A node that has recently
// responded to other calls is only busy, and is not marked.
func (a *attempt) suspectIfUnresponsive(err error, waited time.Duration) {
	a.nodeWasBusy = a.wasAbandoned() && a.node.hasServedWithin(min(waited/2, stallInterval))
	_, isWrongConnection := err.(*wrongConnection)
	if len(a.cluster.nodes()) < 2 || a.nodeWasBusy || isWrongConnection {
		return
	}

	isUnreachable := a.ctx.Err() == nil && !a.sent.Load()
	// Timeouts are normal in long polls. Probe anyway, or polls shorter than probeAfter would never detect an
	// unresponsive node.
	if a.wasAbandoned() && a.call.isLongPoll() {
		a.node.probeIfDue()
	} else if a.wasAbandoned() || isUnreachable {
		a.node.suspect()
	}
}

func (a *attempt) begin(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.timer = time.AfterFunc(probeAfter, a.check)
	if a.call.isWatch {
		a.waitingSince = now
	}
}

func (a *attempt) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer != nil {
		a.timer.Stop()
		a.timer = nil
	}
	if a.isOverdue {
		a.isOverdue = false
		a.node.overdue.Add(-1)
	}
}

// check runs every probeAfter during the attempt, and aborts the attempt if it should move to another node.
func (a *attempt) check() {
	failsOver := a.shouldFailOver() || a.shouldMoveWatch()

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer == nil {
		return
	}
	if a.isRouted && !a.isOverdue && !a.call.isLongPoll() {
		a.isOverdue = true
		a.node.overdue.Add(1)
	}
	if failsOver {
		a.abort(errIdle)
	}
	a.timer.Reset(probeAfter)
}

// shouldFailOver reports whether to abort the attempt because its node is unresponsive. It probes the node even if this
// request cannot be retried, so that new requests avoid the node.
func (a *attempt) shouldFailOver() bool {
	nodes := a.cluster.nodes()
	if len(nodes) < 2 || a.node.isAlive() {
		return false
	}

	// Fail over only if another node responds. Otherwise the fault may be in this machine's network, and the connection
	// may survive it.
	hasAlternative := slices.ContainsFunc(nodes, func(other *node) bool { return other != a.node && other.isAlive() })
	isSafe := a.call.isRetryable() || a.toleratesUnknown || !a.sent.Load()
	// A large write's timeout allows minutes for a slow link, but a frozen node gets no longer than for a small write.
	isLate := !a.uploadStart.IsZero() && time.Since(a.uploadStart) >= retryTimeout+a.call.wait
	return hasAlternative && (isSafe || isLate) && a.node.health() == nodeUnresponsive
}

// shouldMoveWatch reports whether a watch is receiving nothing from a node that the cluster bypasses as slow, while
// another node is healthy. Probes alone are not enough: a network that drops only large packets lets them pass, but
// blocks the watch indefinitely.
func (a *attempt) shouldMoveWatch() bool {
	a.mu.Lock()
	isQuiet := !a.waitingSince.IsZero() && time.Since(a.waitingSince) >= probeAfter
	a.mu.Unlock()
	if !isQuiet || !a.node.isBypassed() {
		return false
	}

	// Accept a node that was bypassed earlier but is not now, because a cluster may at first bypass the healthy end of
	// a bad link.
	return slices.ContainsFunc(a.cluster.nodes(), func(other *node) bool { return other.isAlive() && !other.isBypassed() })
}

func (a *attempt) setWaitingSince(t time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waitingSince = t
}

// Read reads the response body, and records any received data as a sign that the node is alive.
func (a *attempt) Read(p []byte) (int, error) {
	if a.call.isWatch {
		a.setWaitingSince(time.Now())
		defer a.setWaitingSince(time.Time{})
	}

	a.restartIdleTimer()
	n, err := a.body.Read(p)
	if err == io.EOF && context.Cause(a.ctx) == io.EOF {
		err = io.ErrUnexpectedEOF // net/http returns the cause, which must not look like the end of the response
	}
	if n > 0 {
		a.node.recordActivity(nil, false)
		a.isReceiving.Store(true)
	}
	return n, err
}

func (a *attempt) Close() error {
	a.end()
	err := a.body.Close()

	// The connection is probably idle now.
	a.node.sidePacer.wake(1)
	a.node.pacer.wake(1)
	return err
}

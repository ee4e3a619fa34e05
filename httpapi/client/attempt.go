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

// attempt is one request to one node, from its dial to the end of its response. It tells the node's verdict what it hears.
// If the node falls silent while another one responds, it aborts the request, provided that a retry is safe.
type attempt struct {
	session     // which has the node
	call        *call
	via         connectionKind
	timeout     time.Duration // how long the node may send nothing, in sendAndRead
	timeLeft    time.Duration // until the caller's deadline, when the attempt began
	isRouted    bool          // the node was picked as the key's primary
	isFirstCopy bool          // no other attempt may have taken effect

	ctx   context.Context
	abort context.CancelCauseFunc

	ticket      ticket
	sent        atomic.Bool // the request has got a connection, so it may have reached the node
	isReceiving atomic.Bool // a part of the body has come since a hedge last looked
	overtaken   bool        // the caller has given up while the node was answering others
	body        io.ReadCloser

	mu           sync.Mutex
	timer        *time.Timer // runs check; nil unless the session may leave the node, and once the attempt has ended
	isOverdue    bool        // it counts in node.overdue
	waitingSince time.Time   // for the node, in a watch; zero while its caller is busy
}

// sendAndRead sends the request, and reads the whole response.
func (a *attempt) sendAndRead() (body []byte, header http.Header, err error) {
	var idle *time.Timer
	if a.timeout < a.timeLeft { // a timer that can never fire would still cost a short call 3 % of its CPU
		idle = time.AfterFunc(a.timeout, func() { a.abort(errIdle) })
		defer idle.Stop()
	}

	resp, err := a.send()
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()

	if merged, ok := resp.Body.(*mergedResponse); ok {
		return merged.Bytes(), resp.Header, nil
	}
	var in io.Reader = resp.Body
	if idle != nil {
		in = idleReader{in, idleTimer{idle, a.abort}, a.timeout}
	}
	if a.call.statusOnly {
		body, err = readBody(io.LimitReader(in, maxIgnoredBody), -1)
	} else {
		body, err = readBody(in, resp.ContentLength)
	}

	// A 2xx proves that a write took effect, so failing to read its body, which is usually empty, is no error.
	// A partial body is one, though: the truncated sum of an Add would be a wrong number.
	if err != nil && (!a.call.isWrite() || len(body) > 0 || errors.Is(err, lines.ErrTooLong)) {
		return nil, nil, a.call.fail(fmt.Errorf("read the response: %w", err), true)
	}
	return body, resp.Header, nil
}

// readBody reads a body whose length is -1 if it is unknown. It allocates a large one only as the bytes arrive.
func readBody(in io.Reader, length int64) ([]byte, error) {
	if length < 0 || length > largeBody {
		return lines.ReadAll(in)
	}
	body := make([]byte, length)
	n, err := io.ReadFull(in, body)
	return body[:n], err
}

// send sends the request, and returns the response if it is a 2xx, or has the results of an aborted transaction. The
// caller closes its body.
func (a *attempt) send() (*http.Response, error) {
	call := a.call
	if err := a.cluster.pool.tlsErr; err != nil && a.node.scheme == "https" {
		return nil, call.fail(invalidRequest{err}, false)
	}

	const usualFields = 8
	fields := a.appendFields(make([]field, 0, usualFields), call)
	for _, f := range fields {
		if !frame.IsValidValue(f.value) {
			return nil, call.fail(invalidRequest{fmt.Errorf("the header %s has a line break or another control character", f.name)}, false)
		}
	}
	if call.layout != nil && a.isFirstCopy {
		if err := a.confirmCluster(); err != nil {
			return nil, err
		}
	}

	resp, err := a.exchange(fields)
	if err != nil {
		return nil, call.fail(err, a.sent.Load())
	}
	if (resp.StatusCode/100 == 2 || call.isAborted(resp)) && call.isFromNode(resp.Header) {
		a.cluster.pool.fence.learn(call.path, resp.Header)
		return resp, nil
	}

	defer resp.Body.Close()
	switch {
	case isDismissal(resp):
		return nil, call.fail(errClosed, call.proxyMayRepeat())
	case resp.StatusCode/100 == 2:
		return nil, call.fail(errNoNode, true)
	}
	return nil, call.responseError(resp)
}

// isDismissal reports whether a node has closed an idle connection without executing the request that was on its way. The
// status is 408, which net/http drops in silence if there is no such request.
func isDismissal(resp *http.Response) bool {
	return resp.StatusCode == http.StatusRequestTimeout && resp.Header.Get(errcode.Header) == errcode.Unavailable
}

// exchange is roundTrip, and watches the node meanwhile.
func (a *attempt) exchange(fields []field) (*http.Response, error) {
	start := time.Now()
	judges := a.mayLeave && a.ctx.Err() == nil
	if judges {
		a.begin(start)
	}

	resp, err := a.roundTrip(fields)
	if err != nil {
		a.end()
		if judges {
			a.judgeFailure(err, time.Since(start))
		}
		return nil, err
	}

	if !a.call.isLongPoll() {
		a.node.roundTrip.observe(time.Since(start))
	}
	a.node.recordLife(resp.Header, a.call.isForAnyNode())
	if _, isWhole := resp.Body.(*mergedResponse); isWhole {
		a.end()
	} else {
		a.body, resp.Body = resp.Body, a
	}
	return resp, nil
}

// hasGivenUp reports whether the attempt was ended for want of an answer.
func (a *attempt) hasGivenUp() bool { return a.ctx.Err() != nil && context.Cause(a.ctx) != errAnswered }

// judgeFailure suspects a node that has not responded, unless it has answered others in the second half of the wait.
func (a *attempt) judgeFailure(err error, waited time.Duration) {
	a.overtaken = a.hasGivenUp() && a.node.hasAnsweredWithin(min(waited/2, stallInterval))
	_, isWrongConnection := errors.AsType[*wrongConnection](err)
	if len(a.cluster.nodes()) < 2 || a.overtaken || isWrongConnection {
		return
	}

	isUnreachable := a.ctx.Err() == nil && !a.sent.Load()
	if a.hasGivenUp() && a.call.isLongPoll() { // which is normal, but polls shorter than probeAfter must notice silence, too
		a.node.probeIfDue()
	} else if a.hasGivenUp() || isUnreachable {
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

// check runs at intervals while the attempt lasts.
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

// shouldFailOver also probes for a request that has to stay, so that new ones avoid a silent node.
func (a *attempt) shouldFailOver() bool {
	nodes := a.cluster.nodes()
	if len(nodes) < 2 || a.node.isAlive() {
		return false
	}

	// If no node responds, the fault may be in this machine's network, and the connection may well outlast it.
	hasAlternative := slices.ContainsFunc(nodes, func(other *node) bool { return other != a.node && other.isAlive() })
	isSafe := a.call.isRetryable() || a.toleratesDoubt || !a.sent.Load()
	return hasAlternative && isSafe && a.node.verdict() == nodeSilent
}

// shouldMoveWatch reports whether a watch hears nothing from a sick node, while another one is well. A network that loses
// only large packets blocks the watch for good, but lets probes pass.
func (a *attempt) shouldMoveWatch() bool {
	a.mu.Lock()
	isQuiet := !a.waitingSince.IsZero() && time.Since(a.waitingSince) >= probeAfter
	a.mu.Unlock()
	if !isQuiet || !a.node.isBypassed() {
		return false
	}

	// Only the present counts, because a cluster may blame the healthy end of a link at first.
	return slices.ContainsFunc(a.cluster.nodes(), func(other *node) bool { return other.isAlive() && !other.isBypassed() })
}

func (a *attempt) setWaitingSince(t time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.waitingSince = t
}

// Read reads the body of the response.
func (a *attempt) Read(p []byte) (int, error) {
	if a.call.isWatch {
		a.setWaitingSince(time.Now())
		defer a.setWaitingSince(time.Time{})
	}

	n, err := a.body.Read(p)
	if n > 0 {
		a.node.recordLife(nil, false)
		a.isReceiving.Store(true)
	}
	return n, err
}

// Close closes the body of the response.
func (a *attempt) Close() error {
	a.end()
	return a.body.Close()
}

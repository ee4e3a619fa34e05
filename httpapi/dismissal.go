package httpapi

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/frame"
)

// The server closes an idle connection when it stops, when it has too many, and after idleTimeout. A request may be
// on its way just then, however long the server has waited. Its client would see only a broken connection, and could
// not tell whether a write took effect.
//
// So the server dismisses the client: it executes nothing more from the connection, and says so in a last response. A
// client with a request under way takes that for the answer, and retries. An idle one discards the connection.
//
// Only our own clients get this response. Many others repeat a read after a broken connection, but not after an error.

const (
	// goClientAgent is the User-Agent of the Go client from 0.16.0 on. Earlier ones send that of net/http.
	goClientAgent = "dht-go"
	netHTTPAgent  = "Go-http-client/"

	// dismissalTimeout limits the wait for a client that has left earlier responses unread.
	dismissalTimeout = 500 * time.Millisecond
)

// dismissalStatusFor returns the status with which to dismiss the sender of a request, or 0 to close in silence.
func dismissalStatusFor(r *http.Request) int {
	agent := ""
	if given := r.Header["User-Agent"]; given != nil {
		agent = given[0]
	}

	switch {
	case agent == goClientAgent:
		return http.StatusRequestTimeout // net/http logs any other response that arrives on an idle connection
	case isFromOwnClient(r) && !strings.HasPrefix(agent, netHTTPAgent):
		return http.StatusServiceUnavailable
	}
	return 0
}

// commonDismissalStatus returns the status that suits two clients. A proxy lets them share a connection, and passes the
// dismissal on to whichever comes next.
func commonDismissalStatus(a, b int) int {
	switch {
	case a == b:
		return a
	case a == 0 || b == 0:
		return 0
	}
	return http.StatusServiceUnavailable // released clients take 408 for final
}

// isFromOwnClient recognizes our clients, also released ones. They all prefer lenient handling, and pin their cluster
// except in the health checks by which they find it. The pin alone says nothing, since the manual advises it to everyone.
func isFromOwnClient(r *http.Request) bool {
	isHealthCheck := r.URL.Path == "/readyz" || r.URL.Path == "/healthz"
	if r.Header["Dht-Cluster"] == nil && !isHealthCheck {
		return false
	}
	return preference(r.Header, "handling") == "lenient"
}

// beginRequest reports whether a request may be executed. If so, the connection is not dismissed before the response.
func (c *clientConn) beginRequest(r *http.Request) bool {
	c.setState(http.StateActive)
	if c.isDismissed() {
		return false
	}

	status := dismissalStatusFor(r)
	if c.hasHadRequest {
		status = commonDismissalStatus(c.dismissalStatus, status)
	}
	c.dismissalStatus = status
	c.hasHadRequest = true
	return true
}

// dismissIf bars further requests if the connection is in that state, and reports whether it was. The caller then
// closes the connection, which sends the response.
func (c *clientConn) dismissIf(state http.ConnState) bool {
	return c.state.CompareAndSwap(int32(state), int32(http.StateClosed))
}

func (c *clientConn) isDismissed() bool { return c.inState(http.StateClosed) }

// awaitDismissal sends the last response once. Every caller waits for it, so that no Close cuts it short. They wait on
// a channel, because a goroutine that is blocked in sync.Once would stop simulated time.
func (c *clientConn) awaitDismissal() {
	if c.dismissalStatus == 0 && !c.isShared {
		return
	}
	c.dismissing.Do(func() {
		c.dismissalSent = make(chan struct{})
		go c.sendDismissal()
	})
	<-c.dismissalSent
}

// sendDismissal writes the last response. Errors do not matter, because the connection ends in any case.
func (c *clientConn) sendDismissal() {
	defer close(c.dismissalSent)

	const body = "nothing took effect: the node has closed this idle connection; try again\n"
	response := fmt.Sprintf("HTTP/1.1 %d %s\r\n", c.dismissalStatus, http.StatusText(c.dismissalStatus)) +
		"Connection: close\r\n" +
		"Content-Type: text/plain; charset=utf-8\r\n" +
		errcode.Header + ": " + errcode.Unavailable + "\r\n" +
		"Retry-After: 1\r\n" +
		fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body)
	if c.isShared { // it is idle, so all that it has executed is answered
		response = string(frame.Append(nil, frame.GoAway, 0, nil, nil))
	}

	// A deadline would not do, because net/http sets its own when it reads a request.
	giveUp := time.AfterFunc(dismissalTimeout, func() { _ = socketOf(c.Conn).Close() })
	defer giveUp.Stop()
	_ = c.SetWriteDeadline(time.Time{})
	_, _ = io.WriteString(c.Conn, response)
}

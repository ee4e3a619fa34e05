package httpapi

import (
	"net"
	"net/http"
	"time"
)

// In HTTP/1.0 an answer without a Content-Length ends where its connection ends. So a list that breaks off
// would look complete. A proxy that speaks HTTP/1.0 to this node, as nginx does by default, would also pass
// it on as complete.
//
// To prevent this, the connection cannot close in the normal way while such an answer is under way:
//
//	the socket is closed          the kernel resets the connection (SO_LINGER of 0), even if the process is killed
//	TLS, and this process lives   the last bytes are not valid TLS. Some clients take a reset below TLS for a normal end
//
// The connection may close normally again when the handler has returned and the kernel has the whole answer.
// HTTP/1.1 does not need this, because the last chunk marks the end.

// truncationGuard is an answer in HTTP/1.0.
type truncationGuard struct {
	http.ResponseWriter
	client  *clientConn
	size    int  // bytes of the body so far
	flushed bool // the handler has flushed the answer
	failed  bool // some of it could not be sent
}

// netHTTPBuffer is how many bytes of an answer net/http holds back at most, to give the answer a
// Content-Length.
const netHTTPBuffer = 2048

// guardTruncation begins an answer in HTTP/1.0. The caller calls end when the handler has returned, but not after
// a panic.
func guardTruncation(w http.ResponseWriter, client *clientConn) *truncationGuard {
	client.unfinished.Store(true)
	client.linger(0)
	return &truncationGuard{ResponseWriter: w, client: client}
}

// Unwrap is for http.ResponseController.
func (a *truncationGuard) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// Write implements io.Writer.
func (a *truncationGuard) Write(p []byte) (int, error) {
	n, err := a.ResponseWriter.Write(p)
	a.size += n
	a.failed = a.failed || err != nil
	return n, err
}

// FlushError is for http.ResponseController.
func (a *truncationGuard) FlushError() error {
	a.flushed = true
	err := http.NewResponseController(a.ResponseWriter).Flush()
	a.failed = a.failed || err != nil
	return err
}

// finish lets the connection close normally again, if the whole answer is on its way. An answer that net/http
// still holds back gets a Content-Length. So end does not flush it, because it would then have none.
func (a *truncationGuard) finish() {
	if a.flushed || a.size > netHTTPBuffer {
		_ = a.FlushError()
	}
	if !a.failed {
		a.client.linger(-1)
		a.client.unfinished.Store(false)
	}
}

// linger sets what happens to unsent data when the socket is closed. With 0 the kernel drops the data and
// resets the connection. With -1 the kernel sends the data.
func (c *clientConn) linger(seconds int) {
	// Tests use a pipe, which has none.
	if socket, ok := socketOf(c.Conn).(interface{ SetLinger(int) error }); ok {
		_ = socket.SetLinger(seconds)
	}
}

// socketOf returns the connection below TLS.
func socketOf(nc net.Conn) net.Conn {
	for {
		above, ok := nc.(interface{ NetConn() net.Conn })
		if !ok {
			return nc
		}
		nc = above.NetConn()
	}
}

// invalidTLS is longer than a record of TLS can be. So it also breaks a record that was sent in part.
var invalidTLS [17 << 10]byte

// abortTLS sends bytes that are not valid TLS, and closes the socket. A client that does not read only gets a
// reset.
func (c *clientConn) abortTLS() {
	const patience = time.Second
	socket := socketOf(c.Conn)
	_ = socket.SetWriteDeadline(time.Now().Add(patience))
	if _, err := socket.Write(invalidTLS[:]); err == nil {
		c.linger(-1) // otherwise the kernel would drop these bytes
	}
	_ = socket.Close()
}

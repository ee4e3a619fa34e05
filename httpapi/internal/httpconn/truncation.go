package httpconn

import (
	"net"
	"net/http"
	"time"
)

// In HTTP/1.0 a response without a Content-Length ends where its connection ends, so a truncated listing would look
// complete. A proxy that speaks HTTP/1.0 to this node, as nginx does by default, would pass it on as complete.
//
// So the connection cannot close cleanly while such a response is in flight:
//
//	TCP   the kernel resets the connection (SO_LINGER of 0), even if the process is killed
//	TLS   if the process lives, the last bytes are invalid TLS, because some clients take a reset for a clean close
//
// The connection may close cleanly again once the handler has returned and the kernel has the whole response.
// HTTP/1.1 does not need this, because the last chunk marks the end.

// truncationGuard is the ResponseWriter of an HTTP/1.0 response.
type truncationGuard struct {
	http.ResponseWriter
	client  *clientConn
	size    int  // bytes of the body so far
	flushed bool // by the handler
	failed  bool // some of it could not be sent
}

// netHTTPBuffer is how many bytes of a response net/http holds back, in order to give it a Content-Length.
const netHTTPBuffer = 2048

// guardTruncation starts an HTTP/1.0 response. The caller calls finish when the handler has returned, but not after
// a panic.
func guardTruncation(w http.ResponseWriter, client *clientConn) *truncationGuard {
	client.unfinished.Store(true)
	client.linger(0)
	return &truncationGuard{ResponseWriter: w, client: client}
}

// Unwrap is for http.ResponseController.
func (g *truncationGuard) Unwrap() http.ResponseWriter { return g.ResponseWriter }

func (g *truncationGuard) Write(p []byte) (int, error) {
	n, err := g.ResponseWriter.Write(p)
	g.size += n
	g.failed = g.failed || err != nil
	return n, err
}

// FlushError is for http.ResponseController.
func (g *truncationGuard) FlushError() error {
	g.flushed = true
	err := http.NewResponseController(g.ResponseWriter).Flush()
	g.failed = g.failed || err != nil
	return err
}

// finish lets the connection close cleanly again, if the whole response is on its way. It does not flush a response
// that net/http still holds back, because that would cost it its Content-Length.
func (g *truncationGuard) finish() {
	if g.flushed || g.size > netHTTPBuffer {
		_ = g.FlushError()
	}
	if !g.failed {
		g.client.linger(-1)
		g.client.unfinished.Store(false)
	}
}

// linger sets what happens to unsent data when the socket is closed. With 0 the kernel drops the data and
// resets the connection. With -1 the kernel sends the data.
func (c *clientConn) linger(seconds int) {
	// Tests use a pipe, which cannot linger.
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

// invalidTLS is longer than a TLS record can be, so it also breaks a record that was partly sent.
var invalidTLS [17 << 10]byte

// abortTLS sends bytes that are not valid TLS, and closes the socket. A client that does not read only gets a
// reset.
func (c *clientConn) abortTLS() {
	const timeout = time.Second
	socket := socketOf(c.Conn)
	_ = socket.SetWriteDeadline(time.Now().Add(timeout))
	if _, err := socket.Write(invalidTLS[:]); err == nil {
		c.linger(-1) // otherwise the kernel would drop these bytes
	}
	_ = socket.Close()
}

package httpconn

import (
	"net"
	"net/http"
	"time"
)

// In HTTP/1.0, a response without a Content-Length ends when the connection closes, so a truncated listing would look
// complete. A proxy that uses HTTP/1.0, as nginx does by default, would forward it as complete.
//
// The server therefore prevents a clean close while an HTTP/1.0 response is in flight:
//
//   - With SO_LINGER set to 0, the kernel resets the connection, even if the process is killed.
//   - Some TLS clients treat a reset as a clean close, so a process that is still running also sends invalid TLS data.
//
// A clean close is allowed again once the handler has returned and the kernel has the whole response. HTTP/1.1 needs no
// such guard, because a terminating chunk marks the end of the response.

// truncationGuard wraps the ResponseWriter of an HTTP/1.0 response, so that an incomplete response aborts the
// connection instead of looking complete.
type truncationGuard struct {
	http.ResponseWriter
	client  *clientConn
	size    int  // body bytes written so far
	flushed bool // the handler has flushed
	failed  bool // a write or flush has failed
}

// NetHTTPBuffer is the number of bytes that net/http buffers so that it can add a Content-Length to short responses.
const NetHTTPBuffer = 2048

// guardTruncation starts an HTTP/1.0 response. The caller calls finish when the handler has returned, but not after
// a panic.
func guardTruncation(w http.ResponseWriter, client *clientConn) *truncationGuard {
	client.responseUnfinished.Store(true)
	client.linger(0)
	return &truncationGuard{ResponseWriter: w, client: client}
}

// Unwrap is for http.ResponseController.
func (g *truncationGuard) Unwrap() http.ResponseWriter { return g.ResponseWriter }

func (g *truncationGuard) Write(p []byte) (int, error) {
	outgrowsBuffer := g.size <= NetHTTPBuffer && g.size+len(p) > NetHTTPBuffer
	if outgrowsBuffer && g.client.hasTLS() && g.Header().Get("Content-Length") == "" {
		reserveSendQueue(g.client.Conn) // for abortTLS
	}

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

// finish allows a clean close again, unless a write has failed. It does not flush a short response that net/http is
// still buffering, because net/http would then omit the Content-Length.
func (g *truncationGuard) finish() {
	if g.flushed || g.size > NetHTTPBuffer {
		_ = g.FlushError()
	}
	if !g.failed {
		g.client.linger(-1)
		g.client.responseUnfinished.Store(false)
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

// abortTLS sends bytes that are not valid TLS, and closes the socket. Except on Linux, a client that does not
// read only gets a reset.
func (c *clientConn) abortTLS() {
	const timeout = time.Second
	socket := socketOf(c.Conn)
	releaseSendQueue(socket)
	_ = socket.SetWriteDeadline(time.Now().Add(timeout))
	if _, err := socket.Write(invalidTLS[:]); err == nil {
		c.linger(-1) // otherwise the kernel would drop these bytes
	}
	_ = socket.Close()
}

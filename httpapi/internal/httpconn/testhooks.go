package httpconn

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
)

// The names in this file are for the tests of package httpapi, which compare the fast path with net/http.

// BadEscape is the fast path's response to an invalid percent-escape.
const BadEscape = badEscape

// ParseFast calls visit with each request that the fast path can parse at the start of text, and with its raw bytes.
func ParseFast(text []byte, visit func(r *http.Request, raw []byte)) {
	f := &fastPath{in: text}
	f.request = &http.Request{ProtoMajor: 1, URL: &f.url}
	for size, form := f.parse(); form == plain; size, form = f.parse() {
		visit(f.request, f.in[:size])
		f.in = f.in[size:]
	}
}

// FastPath serves nc on the fast path alone. It returns the input left for net/http, and whether that input counts as
// a request in flight.
func (s *Server) FastPath(nc net.Conn) (rest []byte, inFlight bool) {
	c := &clientConn{Conn: nc, server: s, tlsState: new(tls.ConnectionState)}
	c.connected, c.markDisconnected = context.WithCancel(s.base)
	defer c.markDisconnected()
	rest, _ = newFastPath(c).run(nil)
	return rest, c.inState(http.StateActive)
}

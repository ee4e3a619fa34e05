package transport

import (
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Listener tells apart what comes in at a node's one port, by the first byte, and for TLS by the hello:
//
//	first byte   the hello asks for   it is
//	a letter                          plain HTTP
//	22           nodeProtocol         another node; Credentials judge it
//	22           anything else        a client; Clients says how to go on
//
// All three speak HTTP then. Accept never waits for the first byte. The HTTP server has a goroutine for each
// connection, and that one waits, from ConnectionState on. So a silent or slow connection does not delay the
// others, and the server counts it from the beginning.
type Listener struct {
	net.Listener
	// Credentials are this node's. If they are nil, nodes connect without TLS.
	Credentials *Credentials
	// Clients returns the TLS settings for a client. If it is nil, clients connect without TLS.
	Clients func(*tls.ClientHelloInfo) (*tls.Config, error)
	Logger  *slog.Logger // for lines that everyone can cause

	// handshakeMu is held by the one handshake that computes. One takes 0.3 ms, and everyone can begin thousands. If
	// all could run, beacons to other nodes would wait, and this node would lose its primaries.
	handshakeMu sync.Mutex
}

const (
	// tlsHandshakeByte is the first byte of a TLS connection.
	tlsHandshakeByte = 22
	// acceptTimeout limits the time to the first byte, and then a handshake of TLS.
	acceptTimeout = 10 * time.Second
)

var errNoClientTLS = errors.New("clients are served without TLS here")

// Accept implements net.Listener. The connection is an *Accepted.
func (l *Listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &Accepted{Conn: nc, listener: l}, nil
}

// configFor returns the TLS settings for a node or a client, by its hello.
func (l *Listener) configFor(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	switch {
	case l.Credentials != nil && slices.Contains(hello.SupportedProtos, nodeProtocol):
		return l.Credentials.tlsConfig(), nil
	case l.Clients != nil:
		return l.Clients(hello)
	}
	return nil, errNoClientTLS
}

// Accepted is a connection that a Listener has accepted. net/http calls ConnectionState first and puts the
// result into http.Request.TLS. Without TLS, HandshakeComplete is false there.
type Accepted struct {
	net.Conn // as it was accepted
	listener *Listener

	// The HTTP server's goroutine for this connection sets these fields, and reads. All may write or close.
	sniffed bool
	peeked  []byte // what was read to tell TLS from HTTP, until Read returns it
	readErr error  // why there is nothing to read
	tls     atomic.Pointer[tlsConn]
}

// ConnectionState waits for the first byte and carries out the handshake of TLS, if this is TLS.
func (a *Accepted) ConnectionState() tls.ConnectionState {
	if !a.sniffed {
		a.sniffed = true
		a.SetDeadline(time.Now().Add(acceptTimeout))
		a.readErr = a.sniff()
		a.SetDeadline(time.Time{})
	}
	if s := a.tls.Load(); s != nil {
		return s.ConnectionState()
	}
	return tls.ConnectionState{}
}

func (a *Accepted) sniff() error {
	first := make([]byte, 1)
	if _, err := io.ReadFull(a.Conn, first); err != nil {
		return err
	}
	if first[0] != tlsHandshakeByte {
		a.peeked = first
		return nil
	}
	raw := &rawConn{Conn: a.Conn, peeked: first}
	s := &tlsConn{Conn: tls.Server(raw, &tls.Config{GetConfigForClient: a.listener.configFor}), raw: raw}
	a.listener.handshakeMu.Lock()
	raw.handshakeMu = &a.listener.handshakeMu
	err := s.Handshake()
	raw.handshakeMu = nil
	a.listener.handshakeMu.Unlock()
	if err != nil {
		if strings.HasSuffix(err.Error(), "tls: bad record MAC") {
			// OpenSSL refuses a certificate before it encrypts what it sends. To Go this looks like a damaged
			// record.
			err = errors.New("the client aborted the handshake, and probably does not trust this node's certificate")
		}
		a.listener.Logger.Warn("TLS connection refused", "from", a.RemoteAddr(), "error", err)
		return io.EOF // so that the HTTP server says nothing more
	}
	if s.ConnectionState().NegotiatedProtocol == nodeProtocol {
		s.credentials = a.listener.Credentials
	}
	a.tls.Store(s) // only now, because a Close meanwhile must not write to it
	return nil
}

func (a *Accepted) Read(p []byte) (int, error) {
	switch s := a.tls.Load(); {
	case a.readErr != nil:
		return 0, a.readErr
	case s != nil:
		return s.Read(p)
	case len(a.peeked) > 0:
		n := copy(p, a.peeked)
		a.peeked = a.peeked[n:]
		return n, nil
	}
	return a.Conn.Read(p)
}

func (a *Accepted) Write(p []byte) (int, error) {
	if s := a.tls.Load(); s != nil {
		return s.Write(p)
	}
	return a.Conn.Write(p)
}

// CloseWrite tells the client that no more comes. net/http calls it before it closes a connection on which
// the client still sends. Otherwise the client may lose the answer.
func (a *Accepted) CloseWrite() error {
	if s := a.tls.Load(); s != nil {
		return s.CloseWrite()
	}
	if half, ok := a.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// NetConn returns the connection below TLS, as tls.Conn does.
func (a *Accepted) NetConn() net.Conn { return a.Conn }

func (a *Accepted) Close() error {
	if s := a.tls.Load(); s != nil {
		return s.Conn.Close() // tells the client that this is the end
	}
	return a.Conn.Close()
}

// unwrapAccepted returns the connection without what only clients need.
func unwrapAccepted(nc net.Conn) net.Conn {
	a, ok := nc.(*Accepted)
	if !ok {
		return nc
	}
	if s := a.tls.Load(); s != nil {
		return s
	}
	return a.Conn
}

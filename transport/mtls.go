package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"
)

// nodeProtocol is the ALPN protocol by which nodes are told from clients. It is also the salt of the key that is
// derived from a secret, so it cannot change.
const nodeProtocol = "pipelinedht-node"

var (
	errNotANode = errors.New("the peer is not a node of this cluster")
	errNoTLS    = refuse(http.StatusUnauthorized, "the node there connects without a secret: start all nodes with the same one")
)

// dial dials a node, and proves to be one, if there are credentials.
func (c *Credentials) dial(ctx context.Context, address string,
	dial func(context.Context, string) (net.Conn, error)) (net.Conn, error) {
	nc, err := dial(ctx, address)
	if c == nil || err != nil {
		return nc, err
	}
	raw := &rawConn{Conn: nc}
	s := &tlsConn{Conn: tls.Client(raw, c.tlsConfig()), raw: raw, credentials: c}
	if err = s.HandshakeContext(ctx); err == nil {
		return s, nil
	}
	nc.Close()
	var noTLS tls.RecordHeaderError
	switch {
	case errors.As(err, &noTLS) && c.cfg.Plain:
		return dial(ctx, address)
	case errors.As(err, &noTLS):
		return nil, errNoTLS
	case errors.Is(err, errNotANode), isAlert(err):
		return nil, errSecret
	}
	return nil, err
}

// isAlert reports whether the other end of TLS has refused this one.
func isAlert(err error) bool {
	remote, ok := errors.AsType[*net.OpError](err)
	return ok && remote.Op == "remote error"
}

func (c *Credentials) tlsConfig() *tls.Config {
	keys := c.keys.Current()
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		NextProtos:         []string{nodeProtocol},
		Certificates:       []tls.Certificate{keys.own},
		ClientAuth:         tls.RequireAnyClientCert,
		InsecureSkipVerify: true, // of names; VerifyConnection judges the certificate, on both sides
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := keys.verify(s.PeerCertificates); err != nil {
				return fmt.Errorf("%w: %w", errNotANode, err)
			}
			return nil
		},

		SessionTicketsDisabled:      true, // each connection proves itself
		DynamicRecordSizingDisabled: true, // no reader waits for the first bytes of a page
	}
}

// tlsConn is a connection with TLS.
type tlsConn struct {
	*tls.Conn
	raw         *rawConn
	credentials *Credentials // they judge the other side; nil if that is a client

	// Only the reader uses these fields.
	verifiedBy *nodeKeys
	verifiedAt time.Time
}

// reverifyInterval is how long a certificate counts before it is judged again, because certificates expire.
const reverifyInterval = time.Minute

// Read implements net.Conn. It returns nothing from a node whose certificate is not accepted any more. Live
// nodes always send something, so all such connections end soon.
func (s *tlsConn) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if s.credentials == nil || n == 0 {
		return n, err
	}
	if keys := s.credentials.keys.Known(); keys != s.verifiedBy || time.Since(s.verifiedAt) > reverifyInterval {
		if err := keys.verify(s.ConnectionState().PeerCertificates); err != nil {
			return 0, fmt.Errorf("%w any more: %w", errNotANode, err)
		}
		s.verifiedBy, s.verifiedAt = keys, time.Now()
	}
	return n, err
}

// Close implements net.Conn. It does not say goodbye in TLS, which might take 5 s. That is not needed,
// because each frame says where it ends.
func (s *tlsConn) Close() error { return s.raw.Close() }

// rawConn is the connection that TLS or, after the handshake of two nodes, another protocol runs on.
type rawConn struct {
	net.Conn
	peeked      []byte      // what was read before that began
	handshakeMu *sync.Mutex // held during a handshake, but not while it waits for the network; may be nil
}

func (b *rawConn) Read(p []byte) (int, error) {
	if len(b.peeked) > 0 {
		n := copy(p, b.peeked)
		b.peeked = b.peeked[n:]
		return n, nil
	}
	if b.handshakeMu != nil {
		b.handshakeMu.Unlock()
		defer b.handshakeMu.Lock()
	}
	return b.Conn.Read(p)
}

func (b *rawConn) Write(p []byte) (int, error) {
	if b.handshakeMu != nil {
		b.handshakeMu.Unlock()
		defer b.handshakeMu.Lock()
	}
	return b.Conn.Write(p)
}

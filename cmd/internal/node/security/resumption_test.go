package security_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi/auth"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/pipenet"
	"pipelinedht/transport"
)

// tlsPort is a node's port that accepts client certificates.
type tlsPort struct {
	t                  *testing.T
	serverCA, clientCA *harness.CA // each is valid for a day
	certificate        *auth.Certificate
	credentials        *transport.Credentials
	isNodeCA           bool // clientCA also signs the certificates of nodes
}

func newTLSPort(t *testing.T, serverValidity, clientValidity time.Duration) *tlsPort {
	p := &tlsPort{t: t, clientCA: harness.NewCA(t)}
	time.Sleep(12 * time.Hour) // so that the client CA expires first
	p.serverCA = harness.NewCA(t)
	p.serverCA.Issue("server", serverValidity)
	p.clientCA.Issue("client", clientValidity)

	var err error
	p.certificate, err = auth.OpenCertificate(p.serverCA.File("server.crt"), p.serverCA.File("server.key"), p.clientCA.File("ca.crt"),
		func(*x509.Certificate) bool { return p.isNodeCA }, slog.New(slog.DiscardHandler))
	harness.Must(t, err)
	return p
}

// newClient returns a client that offers its last session even after the server's certificate has expired, as OpenSSL
// does.
func (p *tlsPort) newClient(version uint16) *tls.Config {
	created := time.Now()
	cfg := p.clientCA.TLS("client")
	cfg.InsecureSkipVerify = true
	cfg.Time = func() time.Time { return created }
	cfg.MaxVersion = version
	cfg.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	return cfg
}

// bufferedConn reads ahead, as a socket does. On a bare pipe, the server's ticket and the client's Finished message
// would block each other.
type bufferedConn struct {
	net.Conn
	in *bufio.Reader
}

func (c bufferedConn) Read(p []byte) (int, error) { return c.in.Read(p) }

type handshakeResult struct{ resumed, hasAccess bool }

func (p *tlsPort) expect(client *tls.Config, want handshakeResult) {
	p.t.Helper()
	pipes := pipenet.NewListener()
	go func() {
		nc := pipes.Connect()
		_, _ = io.Copy(io.Discard, tls.Client(bufferedConn{nc, bufio.NewReader(nc)}, client))
	}()

	ln := &transport.Listener{Listener: pipes, Credentials: p.credentials, Clients: p.certificate.For, Logger: slog.New(slog.DiscardHandler)}
	nc, err := ln.Accept()
	harness.Must(p.t, err)
	state := nc.(*transport.Accepted).ConnectionState()
	nc.Close()
	synctest.Wait()

	if got := (handshakeResult{state.DidResume, p.certificate.Counts(&state)}); got != want {
		p.t.Fatalf("got %+v, want %+v", got, want)
	}
}

func TestResumedSessionGivesNoMoreAccessThanFullHandshake(t *testing.T) {
	const short, long = time.Minute, 100 * time.Hour
	wait := func(d time.Duration) func(*tlsPort) { return func(*tlsPort) { time.Sleep(d) } }
	replaceCA := func(p *tlsPort) { p.clientCA.Write("ca.crt", p.serverCA.Read("ca.crt")) }

	for name, c := range map[string]struct {
		serverValidity, clientValidity time.Duration
		change                         func(*tlsPort)
		want                           handshakeResult
	}{
		"nothing changes":            {long, long, wait(time.Hour), handshakeResult{resumed: true, hasAccess: true}},
		"client certificate expires": {long, short, wait(time.Hour), handshakeResult{}},
		"client CA expires":          {long, long, wait(13 * time.Hour), handshakeResult{}},
		"client CA is replaced":      {long, long, replaceCA, handshakeResult{}},
		"client CA is removed":       {long, long, func(p *tlsPort) { p.clientCA.Write("ca.crt", nil) }, handshakeResult{}},
		"client CA becomes node CA":  {long, long, func(p *tlsPort) { p.isNodeCA = true }, handshakeResult{resumed: true}},
		"server certificate expires": {short, long, wait(time.Hour), handshakeResult{hasAccess: true}},
		"server certificate changes": {long, long, func(p *tlsPort) { p.serverCA.Issue("server", long) }, handshakeResult{hasAccess: true}},
	} {
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			t.Run(name+" in "+tls.VersionName(version), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					p := newTLSPort(t, c.serverValidity, c.clientValidity)
					client := p.newClient(version)
					p.expect(client, handshakeResult{hasAccess: true})
					p.expect(client, handshakeResult{resumed: true, hasAccess: true})

					c.change(p)
					time.Sleep(2 * time.Second) // until the files are read again
					p.expect(client, c.want)
				})
			})
		}
	}
}

func TestClientSessionCannotBeResumedAsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTLSPort(t, time.Hour, time.Hour)
		var err error
		p.credentials, err = transport.NewCredentials(transport.CredentialsConfig{Secret: "the secret of this test's cluster"})
		harness.Must(t, err)
		client := p.newClient(tls.VersionTLS13)
		p.expect(client, handshakeResult{hasAccess: true})

		client.NextProtos = []string{"pipelinedht-node"}
		p.expect(client, handshakeResult{})
	})
}

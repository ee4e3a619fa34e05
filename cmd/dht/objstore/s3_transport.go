package objstore

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"time"

	"golang.org/x/crypto/x509roots/fallback/bundle"

	"pipelinedht/httpapi/record/lines"
)

// stallTimeout aborts a request that transfers no bytes for this long. There is no limit on a request's total time.
const stallTimeout = 30 * time.Second

// newTransport returns an HTTP/1 transport. Without multiplexing, a connection deadline is enough to detect a stalled
// request.
func newTransport(cfg s3Config) (*http.Transport, error) {
	roots, err := loadRoots(cfg.caBundle, x509.SystemCertPool)
	if err != nil {
		return nil, err
	}

	return &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		TLSClientConfig:     &tls.Config{RootCAs: roots},
		DisableCompression:  true,
		MaxIdleConnsPerHost: 32,
		IdleConnTimeout:     stallTimeout / 2,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := cfg.dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return stallConn{conn}, nil
		},
	}, nil
}

// loadRoots returns the CAs in file, or else the system's. If the system has no CAs, as in our container image, it
// returns the bundled Mozilla roots.
func loadRoots(file string, systemPool func() (*x509.CertPool, error)) (*x509.CertPool, error) {
	pool := x509.NewCertPool()
	if file != "" {
		text, err := lines.ReadTextFile(file)
		if err != nil {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
		}
		if !pool.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("AWS_CA_BUNDLE: %s has no certificate in PEM format", file)
		}
		return pool, nil
	}

	system, err := systemPool()
	if err != nil || !system.Equal(pool) {
		return system, err
	}

	// The system has no root certificates, so use the bundled ones.
	for root := range bundle.Roots() {
		certificate, err := x509.ParseCertificate(root.Certificate)
		if err != nil {
			return nil, err
		}
		pool.AddCertWithConstraint(certificate, root.Constraint)
	}
	return pool, nil
}

// stallConn fails when no bytes have moved for stallTimeout. Each call extends both deadlines, because net/http
// waits for the response while it still sends the request.
type stallConn struct{ net.Conn }

func (c stallConn) Read(p []byte) (int, error) {
	c.SetDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Read(p)
}

func (c stallConn) Write(p []byte) (int, error) {
	c.SetDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Write(p)
}

package kv

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"pipelinedht/transport/reload"
)

// Certificate is the certificate that the server shows to clients that connect by TLS, and the authority that
// it checks their certificates against. Both come from files, which are read again when they change. New
// connections get the new certificate. Existing connections stay open, but a client's certificate is checked
// again for each request.
type Certificate struct {
	files    *reload.Files[*clientTLS]
	isNodeCA func(ca *x509.Certificate) bool // nil means that none is
}

// clientTLS has the settings for connections of clients.
type clientTLS struct {
	*tls.Config
	cas []*x509.Certificate // these sign the certificates of clients
}

// OpenCertificate reads a certificate, its intermediate certificates and its key. authority signs the
// certificates of clients. If authority is "", clients need none. isNodeCA reports whether an authority also
// signs the certificates of nodes. If it does, its certificates are not accepted from clients. isNodeCA may be
// nil.
func OpenCertificate(certificate, key, ca string, isNodeCA func(*x509.Certificate) bool, logger *slog.Logger) (*Certificate, error) {
	paths := []string{certificate, key}
	if ca != "" {
		paths = append(paths, ca)
	}
	files, err := reload.Open(logger, loadTLS, paths...)
	return &Certificate{files, isNodeCA}, err
}

// loadTLS returns the settings for a certificate, its key and, if given, the authority of clients. A server
// needs a certificate, so it keeps the former one until the files have a valid one. Authorities that are
// removed are invalid at once in any case.
func loadTLS(files []reload.File, previous **clientTLS) (*clientTLS, error) {
	cfg := &clientTLS{Config: &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"http/1.1", "http/1.0"}, // curl --http1.0 offers only HTTP/1.0
	}}
	own, fault := tls.X509KeyPair(files[0].Text, files[1].Text)
	if fault != nil {
		fault = files[0].WrapError(0, fmt.Errorf("certificate and key: %w", cmp.Or(files[0].Err, files[1].Err, fault)))
		if previous == nil {
			return nil, fault
		}
		own = (*previous).Certificates[0]
	}
	cfg.Certificates = []tls.Certificate{own}
	if len(files) == 2 {
		return cfg, fault
	}
	var err error
	// Optional here, since load balancers have none; Access decides which requests need one.
	cfg.ClientAuth = tls.VerifyClientCertIfGiven
	cfg.ClientCAs = x509.NewCertPool()
	if cfg.cas, err = files[2].Certificates(); err != nil {
		fault = errors.Join(fault, err)
	}
	for _, ca := range cfg.cas {
		cfg.ClientCAs.AddCert(ca)
	}
	return cfg, fault
}

// For returns the present settings for a client that connects.
func (c *Certificate) For(*tls.ClientHelloInfo) (*tls.Config, error) {
	return c.files.Current().Config, nil
}

// Counts reports whether a client has shown a certificate that is valid now. TLS has checked it only when the
// client connected. Since then the certificate may have expired, or its authority may have been replaced.
func (c *Certificate) Counts(client *tls.ConnectionState) bool {
	cas, now := c.files.Current().cas, time.Now()
	expired := func(certificate *x509.Certificate) bool { return now.After(certificate.NotAfter) }
	return slices.ContainsFunc(client.VerifiedChains, func(chain []*x509.Certificate) bool {
		below, top := chain[:len(chain)-1], chain[len(chain)-1]
		return !slices.ContainsFunc(below, expired) && slices.ContainsFunc(cas, func(a *x509.Certificate) bool {
			// Same key, because the authority's certificate may have been renewed.
			return !expired(a) && bytes.Equal(a.RawSubjectPublicKeyInfo, top.RawSubjectPublicKeyInfo) &&
				(c.isNodeCA == nil || !c.isNodeCA(a))
		})
	})
}

// Expires returns when the certificate expires.
func (c *Certificate) Expires() time.Time { return c.files.Current().Certificates[0].Leaf.NotAfter }

// Fault returns what is wrong with the files now, nil if nothing is.
func (c *Certificate) Fault() error { return c.files.Err() }

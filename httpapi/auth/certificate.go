package auth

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

// Certificate holds the server's TLS certificate and the CA that verifies client certificates (mTLS). Both are reloaded
// when their files change. New connections use the new certificate. Existing connections stay open, but their client
// certificates are checked again on each request.
type Certificate struct {
	files    *reload.Files[*clientTLS]
	isNodeCA func(ca *x509.Certificate) bool // may be nil
}

type clientTLS struct {
	*tls.Config
	cas []*x509.Certificate // the CAs that sign client certificates
}

// OpenCertificate reads a certificate chain, its private key and, unless ca is "", the client CA. isNodeCA, which may
// be nil, reports whether a CA also signs node certificates. Client certificates signed by such a CA are rejected.
func OpenCertificate(certificate, key, ca string, isNodeCA func(*x509.Certificate) bool, logger *slog.Logger) (*Certificate, error) {
	paths := []string{certificate, key}
	if ca != "" {
		paths = append(paths, ca)
	}
	files, err := reload.Open(logger, loadTLS, paths...)
	return &Certificate{files, isNodeCA}, err
}

// loadTLS parses a certificate, its key and the optional client CAs. If the new certificate is invalid, the previous
// certificate stays in use, because the server cannot work without one. A removed CA is always distrusted immediately.
func loadTLS(files []reload.File, previous **clientTLS) (*clientTLS, error) {
	cfg := &clientTLS{Config: &tls.Config{
		MinVersion: tls.VersionTLS12,
		NextProtos: []string{"http/1.1", "http/1.0"}, // curl --http1.0 offers only "http/1.0"
	}}
	// Each version of the files gets its own ticket keys, which crypto/tls rotates daily. So a session cannot be resumed
	// after the certificate or the client CAs have changed.
	cfg.WrapSession = cfg.EncryptTicket
	cfg.UnwrapSession = cfg.resumableSession

	own, loadErr := tls.X509KeyPair(files[0].Text, files[1].Text)
	if loadErr != nil {
		loadErr = files[0].WrapError(0, fmt.Errorf("certificate and key: %w", cmp.Or(files[0].Err, files[1].Err, loadErr)))
		loadErr = cmp.Or(files[1].EncryptedKeyError(), loadErr)
		if previous == nil {
			return nil, loadErr
		}
		own = (*previous).Certificates[0]
	}
	cfg.Certificates = []tls.Certificate{own}
	if len(files) == 2 {
		return cfg, loadErr
	}

	var err error
	// Client certificates are optional in the handshake, because load balancers have none. Access decides which
	// requests require a certificate.
	cfg.ClientAuth = tls.VerifyClientCertIfGiven
	cfg.ClientCAs = x509.NewCertPool()
	if cfg.cas, err = files[2].Certificates(); err != nil {
		loadErr = errors.Join(loadErr, err)
	}
	for _, ca := range cfg.cas {
		cfg.ClientCAs.AddCert(ca)
	}
	return cfg, loadErr
}

// resumableSession returns the session in a ticket, or nil to require a full handshake. crypto/tls then checks that the
// client's certificates have not expired. The server's is checked here, because a resuming client does not see it.
func (c *clientTLS) resumableSession(ticket []byte, state tls.ConnectionState) (*tls.SessionState, error) {
	if time.Now().After(c.Certificates[0].Leaf.NotAfter) {
		return nil, nil
	}
	return c.DecryptTicket(ticket, state)
}

// For returns the current TLS configuration, for use as tls.Config.GetConfigForClient.
func (c *Certificate) For(*tls.ClientHelloInfo) (*tls.Config, error) {
	return c.files.Current().Config, nil
}

// Counts reports whether a client has presented a certificate that is still valid. TLS verified it only in the
// handshake. Since then the certificate may have expired, or its CA may have been replaced.
func (c *Certificate) Counts(client *tls.ConnectionState) bool {
	cas := c.files.Current().cas
	now := time.Now()
	expired := func(certificate *x509.Certificate) bool { return now.After(certificate.NotAfter) }

	return slices.ContainsFunc(client.VerifiedChains, func(chain []*x509.Certificate) bool {
		below, top := chain[:len(chain)-1], chain[len(chain)-1]
		return !slices.ContainsFunc(below, expired) && slices.ContainsFunc(cas, func(a *x509.Certificate) bool {
			return !expired(a) && hasSameKey(a, top) && (c.isNodeCA == nil || !c.isNodeCA(a))
		})
	})
}

// hasExpired reports whether a client's certificate, or one that it depends on, has expired since the handshake.
func hasExpired(client *tls.ConnectionState) bool {
	expired := func(certificate *x509.Certificate) bool { return time.Now().After(certificate.NotAfter) }
	return client != nil && len(client.VerifiedChains) > 0 && slices.ContainsFunc(client.VerifiedChains[0], expired)
}

// hasSameKey reports whether two certificates have the same public key. The key identifies a CA across renewals, which
// may change every other field.
func hasSameKey(a, b *x509.Certificate) bool {
	return bytes.Equal(a.RawSubjectPublicKeyInfo, b.RawSubjectPublicKeyInfo)
}

// Expires returns when the certificate expires.
func (c *Certificate) Expires() time.Time { return c.files.Current().Certificates[0].Leaf.NotAfter }

// Fault returns the error from the latest load of the certificate files, or nil.
func (c *Certificate) Fault() error { return c.files.Err() }

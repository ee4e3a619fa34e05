package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"time"
)

// CA is a certificate authority for tests. It stores each certificate as NAME.crt and NAME.key in Dir. The root
// certificate is named "ca".
type CA struct {
	Dir  string
	t    T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewCA returns a CA in a directory that is removed with the test.
func NewCA(t T) *CA {
	t.Helper()
	ca := &CA{t: t, Dir: Dir(t, "certificates")}
	ca.cert = ca.Issue("ca", 24*time.Hour)
	return ca
}

func (ca *CA) File(name string) string { return filepath.Join(ca.Dir, name) }

// Issue writes a certificate for localhost, and its key. The first one issued is the CA's own, self-signed.
func (ca *CA) Issue(name string, validity time.Duration) *x509.Certificate {
	ca.t.Helper()
	return ca.IssueBetween(name, -time.Hour, validity)
}

// IssueBetween is Issue for a certificate that is valid between two times, which are relative to now.
func (ca *CA) IssueBetween(name string, from, until time.Duration) *x509.Certificate {
	ca.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Must(ca.t, err)

	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(from), NotAfter: time.Now().Add(until),
		DNSNames: []string{"localhost"}, IsCA: ca.cert == nil, BasicConstraintsValid: true,
	}
	parent := ca.cert
	if parent == nil {
		parent = template
		ca.key = key
		template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature // Python 3.13 requires a key usage
	}

	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), ca.key)
	Must(ca.t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	Must(ca.t, err)
	ca.Write(name+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
	ca.Write(name+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))

	cert, err := x509.ParseCertificate(der)
	Must(ca.t, err)
	return cert
}

// Write atomically replaces a file in the CA's directory.
func (ca *CA) Write(name string, text []byte) {
	ca.t.Helper()
	Must(ca.t, os.WriteFile(ca.File(name)+".new", text, 0o600))
	Must(ca.t, os.Rename(ca.File(name)+".new", ca.File(name)))
}

// Read returns the contents of a file in the CA's directory.
func (ca *CA) Read(name string) []byte {
	ca.t.Helper()
	text, err := os.ReadFile(ca.File(name))
	Must(ca.t, err)
	return text
}

// TLS returns a client configuration that trusts the CA. It presents the certificate certName, unless that is empty.
func (ca *CA) TLS(certName string) *tls.Config {
	ca.t.Helper()
	cfg := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	cfg.RootCAs.AddCert(ca.cert)
	if certName != "" {
		pair, err := tls.LoadX509KeyPair(ca.File(certName+".crt"), ca.File(certName+".key"))
		Must(ca.t, err)
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg
}

// Client returns a client that connects to n over TLS and trusts the CA. It presents the certificate certName, unless
// that is empty.
func (ca *CA) Client(n *Node, certName string) *Client {
	ca.t.Helper()
	c := NewClientVia((&tls.Dialer{Config: ca.TLS(certName)}).DialContext, n.Address())
	ca.t.Cleanup(c.Close)
	return c
}

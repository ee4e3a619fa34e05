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

// CA signs certificates, and has them in files: NAME.crt and NAME.key, and its own in ca.crt.
type CA struct {
	Dir  string
	t    T
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewCA returns an authority with a directory that goes with the test.
func NewCA(t T) *CA {
	t.Helper()
	a := &CA{t: t, Dir: Dir(t, "certificates")}
	a.cert = a.Issue("ca", time.Hour)
	return a
}

// File returns the path of a file.
func (a *CA) File(name string) string { return filepath.Join(a.Dir, name) }

// Issue writes a certificate for localhost, and its key. The first one is the authority's own.
func (a *CA) Issue(name string, lasts time.Duration) *x509.Certificate {
	a.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	Must(a.t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(lasts),
		DNSNames: []string{"localhost"}, IsCA: a.cert == nil, BasicConstraintsValid: true,
	}
	parent := a.cert
	if parent == nil {
		parent, a.key = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), a.key)
	Must(a.t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	Must(a.t, err)
	a.Write(name+".key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
	a.Write(name+".crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	cert, err := x509.ParseCertificate(der)
	Must(a.t, err)
	return cert
}

// Write replaces a file in one step.
func (a *CA) Write(name string, text []byte) {
	a.t.Helper()
	Must(a.t, os.WriteFile(a.File(name)+".new", text, 0o600))
	Must(a.t, os.Rename(a.File(name)+".new", a.File(name)))
}

// Read returns the text of a file.
func (a *CA) Read(name string) []byte {
	a.t.Helper()
	text, err := os.ReadFile(a.File(name))
	Must(a.t, err)
	return text
}

// TLS returns how to connect to a node with a certificate of the authority. own is the name of the client's
// certificate; "": it has none.
func (a *CA) TLS(own string) *tls.Config {
	a.t.Helper()
	cfg := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	cfg.RootCAs.AddCert(a.cert)
	if own != "" {
		pair, err := tls.LoadX509KeyPair(a.File(own+".crt"), a.File(own+".key"))
		Must(a.t, err)
		cfg.Certificates = []tls.Certificate{pair}
	}
	return cfg
}

// Client returns a client of a node that connects by TLS, with own as for TLS.
func (a *CA) Client(n *Node, own string) *Client {
	a.t.Helper()
	c := NewClientVia((&tls.Dialer{Config: a.TLS(own)}).DialContext, n.Address())
	a.t.Cleanup(c.Close)
	return c
}

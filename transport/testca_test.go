package transport_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"pipelinedht/transport"
)

// testCA is a certificate authority.
type testCA struct {
	tls.Certificate
	serial int64
}

func newCA(t testing.TB) *testCA {
	a := new(testCA)
	a.Certificate = a.issue(t, "authority")
	return a
}

// issue signs a certificate that is valid for an hour.
func (a *testCA) issue(t testing.TB, name string) tls.Certificate {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	a.serial++
	template := &x509.Certificate{
		SerialNumber: big.NewInt(a.serial), Subject: pkix.Name{CommonName: rand.Text()}, DNSNames: []string{name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: a.Leaf == nil, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	parent, key := template, any(private)
	if a.Leaf != nil {
		parent, key = a.Leaf, a.PrivateKey
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, public, key)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}
}

// write issues a node's certificate into dir, laid out as CertDir, with trusted in its ca.crt.
func (a *testCA) write(t testing.TB, dir string, trusted ...*testCA) {
	t.Helper()
	own := a.issue(t, "node")
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	var authorities []byte
	for _, other := range trusted {
		authorities = append(authorities, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: other.Leaf.Raw})...)
	}
	for name, text := range map[string][]byte{
		"tls.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: own.Leaf.Raw}),
		"tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
		"ca.crt":  authorities,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// sign returns a certificate for the key of another CA, which makes that one an intermediate, or cross-signs it.
func (a *testCA) sign(t testing.TB, other *testCA) *testCA {
	t.Helper()
	a.serial++
	template := &x509.Certificate{
		SerialNumber: big.NewInt(a.serial), Subject: other.Leaf.Subject, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.Leaf, other.Leaf.PublicKey, a.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &testCA{Certificate: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: other.PrivateKey, Leaf: leaf}}
}

// pemOf returns the CAs' certificates in PEM form.
func pemOf(all ...*testCA) (text []byte) {
	for _, a := range all {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Leaf.Raw})...)
	}
	return text
}

// certDir is a node's CertDir, with the client CAs in clients.crt.
type certDir struct {
	t   *testing.T
	dir string
}

// newCertDir makes a certDir. intermediates is the chain from issuer to a node CA.
func newCertDir(t *testing.T, issuer *testCA, intermediates []*testCA, nodes, clients []*testCA) certDir {
	c := certDir{t, t.TempDir()}
	issuer.write(t, c.dir, nodes...)
	own, err := os.ReadFile(filepath.Join(c.dir, "tls.crt"))
	if err != nil {
		t.Fatal(err)
	}
	c.write("tls.crt", append(own, pemOf(intermediates...)...))
	c.write("clients.crt", pemOf(clients...))
	return c
}

func (c certDir) write(name string, text []byte) {
	c.t.Helper()
	if err := os.WriteFile(filepath.Join(c.dir, name), text, 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func (c certDir) config() transport.CredentialsConfig {
	return transport.CredentialsConfig{CertDir: c.dir, ClientCA: filepath.Join(c.dir, "clients.crt")}
}

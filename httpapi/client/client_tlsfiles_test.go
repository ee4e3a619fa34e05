package client_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
)

// fileCheckInterval is how long a Client assumes its TLS files to be unchanged.
const fileCheckInterval = 5 * time.Second

// mutualTLSNode is a fake node that accepts the certificates from its issue method.
type mutualTLSNode struct {
	*httptest.Server
	ca  *x509.Certificate
	key ed25519.PrivateKey
}

// startMutualTLSNode also points the environment at the node's CA, and at a client certificate in path.
func startMutualTLSNode(t *testing.T, path string) *mutualTLSNode {
	t.Helper()
	n := &mutualTLSNode{key: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))}
	template := &x509.Certificate{NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, n.key.Public(), n.key)
	if err != nil {
		t.Fatal(err)
	}
	if n.ca, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}

	n.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("DHT-Cluster", "c")
		w.Header().Set("ETag", `"1.1"`)
		_, _ = io.WriteString(w, r.TLS.PeerCertificates[0].NotAfter.String())
	}))
	n.Config.ErrorLog = log.New(io.Discard, "", 0)
	n.TLS = &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()}
	n.TLS.ClientCAs.AddCert(n.ca)
	n.StartTLS()
	t.Cleanup(n.Close)

	caPath := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(caPath, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: n.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DHT_CA", caPath)
	t.Setenv("DHT_CERT", path)
	t.Setenv("DHT_KEY", path)
	return n
}

// issue writes a certificate and its key to path. The times are relative to now.
func (n *mutualTLSNode) issue(t *testing.T, path string, from, until time.Duration) {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{NotBefore: time.Now().Add(from), NotAfter: time.Now().Add(until), DNSNames: []string{"web"}}
	der, signErr := x509.CreateCertificate(rand.Reader, template, n.ca, public, n.key)
	key, keyErr := x509.MarshalPKCS8PrivateKey(private)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := errors.Join(signErr, keyErr, os.WriteFile(path, text, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// presentedExpiry returns the expiry of the certificate that the node sees.
func presentedExpiry(t *testing.T, c *client.Client) string {
	t.Helper()
	value, err := c.Get(t.Context(), "key")
	if err != nil {
		t.Fatal(err)
	}
	return string(value.Bytes)
}

func TestCertificateThatIsNotValidYetDoesNotReplaceWorkingOne(t *testing.T) {
	path := filepath.Join(t.TempDir(), "client.pem")
	n := startMutualTLSNode(t, path)
	n.issue(t, path, -time.Minute, time.Minute)
	c := client.New(n.URL)
	defer c.Close()
	first := presentedExpiry(t, c)

	n.issue(t, path, 30*time.Second, time.Hour)
	c.AgeTLSFiles(fileCheckInterval)
	if got := presentedExpiry(t, c); got != first {
		t.Errorf("the certificate expires at %s, want %s", got, first)
	}
}

func TestCertificateIsRenewedThroughParentOfSymbolicLink(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	if err := errors.Join(os.MkdirAll("releases/1", 0o700), os.Symlink("releases/1", "current")); err != nil {
		t.Fatal(err)
	}
	const path = "current/../client.pem"
	n := startMutualTLSNode(t, path)
	n.issue(t, path, -time.Minute, time.Minute)
	c := client.New(n.URL)
	defer c.Close()
	first := presentedExpiry(t, c)

	n.issue(t, path, -time.Minute, time.Hour)
	c.AgeTLSFiles(fileCheckInterval)
	if presentedExpiry(t, c) == first {
		t.Error("the Client still presents its first certificate")
	}
}

func TestCallWithTokenIsRetriedAfterExpiredCertificate(t *testing.T) {
	path := filepath.Join(t.TempDir(), "client.pem")
	n := startMutualTLSNode(t, path)
	n.issue(t, path, -time.Hour, -time.Minute)

	// A handshake that succeeds stands for a connection that was opened in time.
	var refusesNext atomic.Bool
	config := &tls.Config{Certificates: n.TLS.Certificates, ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true}
	config.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if refusesNext.Swap(false) {
			return n.TLS, nil
		}
		return nil, nil
	}
	var addresses []string
	for range 2 {
		node := httptest.NewUnstartedServer(n.Config.Handler)
		node.TLS, node.Config.ErrorLog = config, n.Config.ErrorLog
		node.Config.SetKeepAlivesEnabled(false)
		node.StartTLS()
		defer node.Close()
		addresses = append(addresses, node.URL)
	}

	c := client.New(addresses[0], addresses[1])
	defer c.Close()
	c.Token = "token"
	for range 3 {
		presentedExpiry(t, c)
		refusesNext.Store(true)
	}
}

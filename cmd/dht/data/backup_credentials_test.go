package data

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
	"pipelinedht/tests/harness"
)

// gateway is a proxy that demands a client certificate and a token. The files of its client are in the working directory.
type gateway struct {
	*httptest.Server
	config atomic.Pointer[tls.Config]
	token  atomic.Value
}

func startGateway(t *testing.T, n *clitest.Node) *gateway {
	g := new(gateway)
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
	g.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ") != g.token.Load() {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	g.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return g.config.Load(), nil }}
	g.StartTLS()
	t.Cleanup(g.Close)
	return g
}

// rotate changes the credentials on both sides. Each CA has issued the certificate "tls".
func (g *gateway) rotate(t *testing.T, serverCA, clientCA *harness.CA, token string) {
	pair, err := tls.X509KeyPair(serverCA.Read("tls.crt"), serverCA.Read("tls.key"))
	harness.Must(t, err)
	g.config.Store(&tls.Config{
		Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clientCA.TLS("").RootCAs,
	})
	g.token.Store(token)
	g.CloseClientConnections()

	for name, text := range map[string][]byte{
		"ca": serverCA.Read("ca.crt"), "cert": clientCA.Read("tls.crt"), "key": clientCA.Read("tls.key"), "token": []byte(token + "\n"),
	} {
		harness.Must(t, os.WriteFile(name, text, 0o600))
	}
}

func TestContinuousBackupSurvivesCredentialRotation(t *testing.T) {
	g := startGateway(t, dht.StartNode(t, nil))
	t.Chdir(t.TempDir())
	t.Setenv("DHT_CA", "ca")
	t.Setenv("DHT_CERT", "cert")
	t.Setenv("DHT_KEY", "key")
	t.Setenv("DHT_TOKEN_FILE", "token")
	first, second := harness.NewCA(t), harness.NewCA(t)
	first.Issue("tls", time.Hour)
	second.Issue("tls", time.Hour)
	g.rotate(t, first, first, "old")

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	afterPoint := []func(){
		func() { g.rotate(t, second, first, "old") },
		func() { g.rotate(t, second, second, "new") },
		func() {
			harness.Must(t, os.Remove("key"))
			harness.Must(t, os.Truncate("token", 0))
		},
		stop,
	}
	points := 0
	onPoint := func([]byte) {
		afterPoint[points]()
		points++
	}

	var messages clitest.Buffer
	p := &cli.Program{Commands: dht, Stdout: lineWriter(onPoint), Stderr: &messages, LookupEnv: clitest.FakeEnv(nil)}
	status := p.Run(ctx, []string{"backup", "repository/", "--every", "1s", "--addr", strings.Replace(g.URL, "127.0.0.1", "localhost", 1)})

	if points != len(afterPoint) {
		t.Errorf("got %d points, want %d", points, len(afterPoint))
	}
	expectMessages(t, clitest.Result{Status: status, Stderr: messages.String()}, cli.ExitOK)
}

func TestBackupRejectsUnusableTokenFile(t *testing.T) {
	t.Chdir(t.TempDir())
	harness.Must(t, os.WriteFile("tokens", []byte("backup sha256:00 read:\n"), 0o600))
	harness.Must(t, os.WriteFile("wide", []byte("\xff\xfet\x00\r\x00\n\x00"), 0o600))

	for name, want := range map[string]string{
		"missing": "DHT_TOKEN_FILE: open missing",
		"tokens":  "must hold one token",
		"wide":    "DHT_TOKEN_FILE: wide: it is UTF-16",
	} {
		t.Setenv("DHT_TOKEN_FILE", name)
		got := dht.Run(t, "", nil, "backup", "repository/", "--addr", harness.DeadAddress(t))
		expectMessages(t, got, cli.ExitError, want)
	}
}

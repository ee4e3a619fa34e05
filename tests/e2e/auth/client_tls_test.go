//go:build e2e

package auth_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func expectStatus(t *testing.T, what string, c *harness.Client, path string, want int) string {
	t.Helper()
	resp, err := c.Do("GET", path, nil)
	if resp.Status != want {
		t.Errorf("%s: GET %s: got %d %q, %v, want %d", what, path, resp.Status, resp.Body, err, want)
	}
	return resp.Body
}

func TestTokenAuthenticatesClientOverTLS(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("node", 90*24*time.Hour)
	tokens := harness.NewTokenFile(t)
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{
		"--tokens", tokens.Path, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}})
	must(t, n.Put("k", "v")) // loopback needs no TLS
	c := ca.Client(n, "")
	expectStatus(t, "without a token", c, "/db/k", 401)
	c.Token = n.Token
	if got := expectStatus(t, "with a token", c, "/db/k", 200); got != "v" {
		t.Errorf("got %q, want v", got)
	}
	metrics := expectStatus(t, "with a token", c, "/metrics", 200)
	for _, want := range []string{`dht_certificate_days_left{for="clients"} 89.9`, `dht_file_unusable{file="certificate"} 0`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("no %q among the metrics", want)
		}
	}

	dht := `export DHT_TOKEN="$1" DHT_CA="$2" DHT_ADDR="$3"; shift 3; "$0" "$@"`
	for _, address := range []string{n.Address(), "https://" + n.Address()} {
		for _, line := range []string{"get k", "put k v", "where k", "bench -t 100ms --keys 10", "lock l -- true"} {
			r := harness.Shell(t, dht, append([]string{n.Token, ca.File("ca.crt"), address}, strings.Fields(line)...)...)
			if r.Exit != harness.ExitOK {
				t.Errorf("dht %s at %s: got exit status %d and %q", line, address, r.Exit, r.Stderr)
			}
		}
	}
	if r := harness.Shell(t, dht, n.Token, "", "https://"+n.Address(), "get", "k"); r.Exit != harness.ExitFailure || !strings.Contains(r.Stderr, "certificate") {
		t.Errorf("dht that does not know the CA: got exit status %d and %q", r.Exit, r.Stderr)
	}
	if r := harness.Shell(t, dht, n.Token, "no-such-file", n.Address(), "get", "k"); r.Exit != harness.ExitFailure || !strings.Contains(r.Stderr, "DHT_CA") {
		t.Errorf("dht without the file: got exit status %d and %q", r.Exit, r.Stderr)
	}
}

// A certificate identifies a client, as a token does.
func TestClientCertificatesAuthenticateByMTLS(t *testing.T) {
	t.Parallel()
	ca, others := harness.NewCA(t), harness.NewCA(t)
	for _, name := range []string{"node", "web", "ops"} {
		ca.Issue(name, time.Hour)
	}
	others.Issue("web", time.Hour)
	files := []string{"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"), "--tls-ca", ca.File("ca.crt")}

	n := harness.Start(t, "peer1", files...)
	expectStatus(t, "a load balancer", n.Client, "/readyz", 200)
	expectStatus(t, "no certificate", ca.Client(n, ""), "/db/k", 401)
	expectStatus(t, "no TLS", n.Client, "/db/k", 401)
	expectStatus(t, "a certificate", ca.Client(n, "web"), "/db/k", 200)

	anonymous := ca.Client(n, "")
	if _, err := ca.Client(n, "web").Do("POST", "/dht/leave", nil); err != nil {
		t.Errorf("a certificate is good for everything: %v", err)
	}
	r := harness.Shell(t, `export DHT_CA="$1" DHT_CERT="$2" DHT_KEY="$3" DHT_ADDR="$4"; "$0" put k v`,
		ca.File("ca.crt"), ca.File("web.crt"), ca.File("web.key"), n.Address())
	if r.Exit != harness.ExitOK {
		t.Errorf("dht with a certificate: got exit status %d and %q", r.Exit, r.Stderr)
	}

	must(t, os.Rename(others.File("web.crt"), ca.File("foreign.crt")))
	must(t, os.Rename(others.File("web.key"), ca.File("foreign.key")))
	if resp, err := ca.Client(n, "foreign").Do("GET", "/db/k", nil); err == nil || resp.Status != 0 {
		t.Errorf("a certificate of another CA: got %d, %v, want no connection", resp.Status, err)
	}
	expectStatus(t, "still no certificate", anonymous, "/db/k", 401)

	connected := ca.Client(n, "web")
	originalCA := ca.Read("ca.crt")
	expectStatus(t, "a certificate", connected, "/db/k", 200)
	ca.Write("ca.crt", others.Read("ca.crt"))
	harness.Await(t, 20*time.Second, "a removed CA is rejected on open connections too", func() error {
		if resp, err := connected.Do("GET", "/db/k", nil); resp.Status != 401 {
			return fmt.Errorf("got %d, %v", resp.Status, err)
		}
		return nil
	})
	ca.Write("ca.crt", originalCA)

	tokens := harness.NewTokenFile(t)
	text, err := os.ReadFile(tokens.Path)
	must(t, err)
	must(t, os.WriteFile(tokens.Path, append(text, "web certificate read:\n"...), 0o600))
	n = harness.Start(t, "peer2", append(files, "--tokens", tokens.Path)...)

	expectStatus(t, "a certificate with the permission", ca.Client(n, "web"), "/db/k", 200)
	expectStatus(t, "a certificate without it", ca.Client(n, "web"), "/metrics", 403)
	unnamed := expectStatus(t, "a certificate that the file does not name", ca.Client(n, "ops"), "/db/k", 401)
	if !strings.Contains(unnamed, `common name "ops"`) {
		t.Errorf("a certificate that the file does not name: the response does not say so: %q", unnamed)
	}
}

func TestClientCAMustDifferFromNodeCA(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	ca.Issue("tls", time.Hour)
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--node-certs", ca.Dir, "--tls-cert", ca.File("tls.crt"), "--tls-key", ca.File("tls.key"),
		"--tls-ca", ca.File("ca.crt")), "any client could act as a node")
	ca.Write("both.crt", append(harness.NewCA(t).Read("ca.crt"), ca.Read("ca.crt")...))
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--node-certs", ca.Dir, "--tls-cert", ca.File("tls.crt"), "--tls-key", ca.File("tls.key"),
		"--tls-ca", ca.File("both.crt")), "any client could act as a node")
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--tls-cert", ca.File("tls.crt")), "--tls-cert and --tls-key must be given together")
	harness.ExpectCLIError(t, harness.ServeArgs(t, "peer1", "--tls-cert", ca.File("ca.crt"), "--tls-key", ca.File("tls.key")), "private key does not match")
}

// TestCertificateRotationFailsNoRequest replaces certificates while clients open a new connection for each request.
func TestCertificateRotationFailsNoRequest(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	first := ca.Issue("node", time.Hour)
	n := harness.Cluster(t, 2, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))[1] // no TLS between the nodes

	ctx, stop := context.WithCancel(context.Background())
	var served atomic.Int64
	clients := make(chan error)
	for range 4 {
		go func() {
			for ctx.Err() == nil {
				c := ca.Client(n, "")
				err := c.Put("k", "v")
				c.Close()
				if err != nil {
					clients <- fmt.Errorf("a client at work: %w", err)
					return
				}
				served.Add(1)
			}
			clients <- nil
		}()
	}

	shown := func(want *x509.Certificate) func() error {
		return func() error {
			nc, err := tls.Dial("tcp", n.Address(), &tls.Config{InsecureSkipVerify: true})
			if err != nil {
				return err
			}
			defer nc.Close()
			if got := nc.ConnectionState().PeerCertificates[0]; !got.Equal(want) {
				return fmt.Errorf("certificate %v is shown, want %v", got.SerialNumber, want.SerialNumber)
			}
			return nil
		}
	}

	must(t, shown(first)())
	last := first
	for range 3 {
		last = ca.Issue("node", time.Hour)
		harness.Await(t, 20*time.Second, "the new certificate", shown(last))
	}

	ca.Write("node.crt", []byte("no certificate"))
	harness.Await(t, 20*time.Second, "the metrics say that the file is unusable", func() error {
		resp, err := n.Do("GET", "/metrics", nil)
		if err == nil && !strings.Contains(resp.Body, `dht_file_unusable{file="certificate"} 1`) {
			err = fmt.Errorf("they do not")
		}
		return err
	})
	must(t, shown(last)())

	stop()
	for range 4 {
		must(t, <-clients)
	}
	if served.Load() < 10 {
		t.Errorf("only %d requests were served meanwhile", served.Load())
	}
}

// TestClientTLSIsRequiredExceptOnLoopback connects to one of this machine's non-loopback addresses.
func TestClientTLSIsRequiredExceptOnLoopback(t *testing.T) {
	t.Parallel()
	addresses, err := net.InterfaceAddrs()
	must(t, err)
	for _, address := range addresses {
		ip, ok := address.(*net.IPNet)
		if !ok || ip.IP.To4() == nil || !ip.IP.IsGlobalUnicast() {
			continue
		}

		ca := harness.NewCA(t)
		ca.Issue("node", time.Hour)
		args := []string{"--insecure", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key")}
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Host: ip.IP.String(), Args: args})

		if text := expectStatus(t, "from the network", n.Client, "/db/k", 403); !strings.Contains(text, "https://") {
			t.Errorf("the refusal says %q", text)
		}
		expectStatus(t, "from the network by TLS", ca.Client(n, ""), "/db/k", 200)
		expectStatus(t, "a load balancer", n.Client, "/readyz", 200)
		_, port, _ := net.SplitHostPort(n.Address())
		expectStatus(t, "by localhost", harness.NewClient("localhost:"+port), "/db/k", 200)

		must(t, n.Stop())
		n.SetArgs(append(args, "--plain")...)
		n.Restart()
		expectStatus(t, "with --plain", n.Client, "/db/k", 200)
		return
	}
	t.Skip("this machine has no address on a network")
}

func TestClientTLSWorksWithCurlOverHTTP10(t *testing.T) {
	t.Parallel()
	harness.Need(t, "curl")
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	n := harness.Start(t, "peer1", "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"))
	must(t, n.Put("k", "v"))
	r := harness.Shell(t, `curl -sS --http1.0 --cacert "$1" "https://$2/db/k"`, ca.File("ca.crt"), n.Address())
	if r.Exit != 0 || r.Stdout != "v" {
		t.Errorf("got %+v, want v", r)
	}
	harness.Shell(t, `curl -sS "https://$1/db/k"`, n.Address())
	n.AwaitLog("does not trust this node's certificate")
}

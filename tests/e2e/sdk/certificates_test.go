//go:build e2e

package sdk_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// certificateLanguages are the clients that read DHT_CERT. fetch does not.
const certificateLanguages = "go python3 asyncio node_http"

// shortValidity is how long a certificate lasts that a test lets expire.
const shortValidity = 5 * time.Second

// checkInterval is how long the clients assume that their files are unchanged.
const checkInterval = 5 * time.Second

// skipCheckInterval advances a driver's monotonic clock, so that its clients read their files again. Go's clock cannot be
// advanced, but each new Go client reads the files.
func skipCheckInterval(t *testing.T, d *driver) {
	if d.language != "go" {
		d.expect(t, target{Nodes: []string{}}, "skip", args{"seconds": checkInterval.Seconds()}, "")
	}
}

// startMTLSNode starts a node that accepts the certificates whose common names are in names, and the token of n.
func startMTLSNode(t *testing.T, ca *harness.CA, names string) (n *harness.Node) {
	ca.Issue("node", time.Hour)
	tokens := harness.NewTokenFile(t)
	text, err := os.ReadFile(tokens.Path)
	must(t, err)
	for name := range strings.FieldsSeq(names) {
		text = fmt.Appendf(text, "%s certificate read: write:\n", name)
	}
	must(t, os.WriteFile(tokens.Path, text, 0o600))

	return harness.StartSpec(t, harness.Spec{Name: "peer1", Token: tokens.ByName["admin"], Args: []string{"--partitions", "4",
		"--tokens", tokens.Path, "--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"), "--tls-ca", ca.File("ca.crt")}})
}

// withCertificateEach runs a test in each language at once. The client's certificate is named after its language.
func withCertificateEach(t *testing.T, ca *harness.CA, languages string, test func(t *testing.T, d *driver)) {
	var running sync.WaitGroup
	for language := range strings.FieldsSeq(languages) {
		ca.Issue(language, time.Hour)
		env := []string{"DHT_CA=" + ca.File("ca.crt"), "DHT_CERT=" + ca.File(language+".crt"), "DHT_KEY=" + ca.File(language+".key")}
		running.Go(func() {
			t.Run(language, func(t *testing.T) { test(t, driverOf(t, language, env)) })
		})
	}
	running.Wait()
}

// warmUpTLS makes a driver's first call over TLS, which may be slow. It uses a client of its own, so that the test's
// client starts with the certificate that expires.
func warmUpTLS(t *testing.T, d *driver, n *harness.Node) {
	d.expect(t, target{Nodes: []string{n.Address()}, Timeout: 59}, "get", args{"key": "missing"}, "null")
}

func TestCallsLocksAndWatchesOutliveFirstCertificate(t *testing.T) {
	t.Parallel()
	const languages = certificateLanguages + " " + muxLanguage
	const lockTTL = 4 * time.Second
	const renewalLead = 10 * time.Second // how long before its expiry the certificate is renewed
	ca := harness.NewCA(t)
	n := startMTLSNode(t, ca, languages)
	dst := target{Nodes: []string{n.Address()}}

	withCertificateEach(t, ca, languages, func(t *testing.T, d *driver) {
		key := func(name string) string { return d.language + "/" + name }
		must(t, n.Put(key("taken"), "by another client"))
		if d.language != muxLanguage { // its tables share one connection, which would have the long-lived certificate
			warmUpTLS(t, d, n)
		}
		expiry := ca.Issue(d.language, renewalLead+2*time.Second).NotAfter
		skipCheckInterval(t, d)
		d.expect(t, dst, "get", args{"key": "missing"}, "null")
		renewal := time.AfterFunc(time.Until(expiry)-renewalLead, func() { ca.Issue(d.language, time.Hour) })
		defer renewal.Stop()

		lock := d.start(t, dst, "lock", args{"key": key("lock"), "ttl": lockTTL.Seconds()})
		if token, end := lock.next(t); token == "" {
			t.Fatalf("lock: %s", end)
		}
		waiter := d.start(t, dst, "lock", args{"key": key("taken"), "ttl": 60})
		watch := d.start(t, dst, "follow", args{"prefix": key("watched")})
		watch.await(t, "{}")

		var adds atomic.Int64
		var writers sync.WaitGroup
		for range 4 {
			writers.Go(func() {
				for !t.Failed() && time.Since(expiry) < time.Second {
					_, addEnd := d.do(t, dst, "add", args{"key": key("sum"), "by": 1})
					_, putEnd := d.do(t, dst, "put", args{"key": key("plain"), "value": "v"}) // is never retried
					if adds.Add(1); addEnd+putEnd != "" {
						t.Errorf("add has ended with %q, and put with %q, want no error", addEnd, putEnd)
					}
					time.Sleep(10 * time.Millisecond)
				}
			})
		}
		writers.Wait()

		if sum, _, err := n.Get(key("sum")); sum != strconv.FormatInt(adds.Load(), 10) {
			t.Errorf("the sum is %s, %v, want %d", sum, err, adds.Load())
		}
		must(t, n.Put(key("watched"), "v"))
		watch.await(t, fmt.Sprintf(`{%q:"v"}`, key("watched")))
		must(t, n.Delete(key("taken")))
		if token, end := waiter.next(t); token == "" {
			t.Errorf("the wait for a lock has ended with %s", end)
		}

		time.Sleep(time.Until(expiry.Add(lockTTL))) // only renewals with the new certificate keep the lock this long
		d.expect(t, dst, "held", args{"id": lock.id}, "true")
	})
}

func TestExpiredCertificateIsReportedUntilItIsRenewed(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	n := startMTLSNode(t, ca, certificateLanguages)
	get := args{"key": "missing"}

	withCertificateEach(t, ca, certificateLanguages, func(t *testing.T, d *driver) {
		connected := target{Nodes: []string{n.Address()}}
		withToken := target{Nodes: []string{"https://" + strings.ToUpper(n.Address())}, Token: n.Token}
		warmUpTLS(t, d, n)
		expiry := ca.Issue(d.language, shortValidity).NotAfter
		skipCheckInterval(t, d)
		for time.Until(expiry) > time.Second { // keep the connections open
			d.expect(t, connected, "get", get, "null")
			d.expect(t, withToken, "get", get, "null")
			time.Sleep(time.Second / 2)
		}
		time.Sleep(time.Until(expiry) + time.Millisecond)

		d.expect(t, withToken, "get", get, "null")
		unconnected := target{Nodes: connected.Nodes, Timeout: 2}
		for _, dst := range []target{connected, unconnected} {
			if _, end := d.do(t, dst, "get", get); !strings.Contains(end, "the client certificate has expired") {
				t.Errorf("got %q, want an error that says that the client certificate has expired", end)
			}
		}

		ca.Issue(d.language, time.Hour)
		skipCheckInterval(t, d)
		harness.Await(t, time.Minute, "the late renewal counts", func() error { return errorOf(d.do(t, connected, "get", get)) })
	})
}

// The calls' timeout is far longer than a driver waits for a result.
func TestExpiredCertificateFailsCallsAtOnceButLocksAndWatchesAwaitRenewal(t *testing.T) {
	t.Parallel()
	ca := harness.NewCA(t)
	n := startMTLSNode(t, ca, certificateLanguages)
	dead := harness.DeadAddress(t)
	// The lock must outlast the certificate, the calls that fail after it, and the checkInterval after the late renewal.
	const lockTTL = 24 * time.Second

	withCertificateEach(t, ca, certificateLanguages, func(t *testing.T, d *driver) {
		key := func(name string) string { return d.language + "/" + name }
		must(t, n.Put(key("taken"), "by another client"))
		warmUpTLS(t, d, n)
		expiry := ca.Issue(d.language, shortValidity).NotAfter
		skipCheckInterval(t, d)

		running := target{Nodes: []string{n.Address()}, Timeout: 600}
		lock := d.start(t, running, "lock", args{"key": key("lock"), "ttl": lockTTL.Seconds()})
		if token, end := lock.next(t); token == "" {
			t.Fatalf("lock: %s", end)
		}
		held := time.Now()
		waiter := d.start(t, running, "lock", args{"key": key("taken"), "ttl": 60})
		watch := d.start(t, running, "follow", args{"prefix": key("watched")})
		watch.await(t, "{}")
		d.expect(t, running, "get", args{"key": "missing"}, "null") // leaves an idle connection
		time.Sleep(time.Until(expiry) + time.Millisecond)
		must(t, n.Put(key("watched"), "v"))
		must(t, n.Delete(key("taken")))

		several := []string{n.Address(), dead}
		for _, dst := range []target{running, {Nodes: running.Nodes, Timeout: 601}, {Nodes: several, Timeout: 600}} {
			for _, c := range []struct {
				name string
				with args
			}{
				{"get", args{"key": key("k")}},
				{"put", args{"key": key("k"), "value": "v"}},
				{"add", args{"key": key("k"), "by": 1}},
				{"add", args{"key": key("k"), "by": 1, "idempotencyKey": d.language}},
				{"lock", args{"key": key("k"), "ttl": 60}},
				{"follow", args{"prefix": key("k")}},
			} {
				_, end := d.do(t, dst, c.name, c.with)
				if !strings.HasPrefix(end, "TableError") || !strings.Contains(end, "the client certificate has expired") {
					t.Errorf("%s with %+v: got %q, want a TableError that says that the certificate has expired", c.name, dst, end)
				}
			}

			// The upload may break before the node's alert is read. Go's driver omits the message of Unknown.
			for _, absent := range []bool{false, true} {
				_, end := d.do(t, dst, "put", args{"key": key("k"), "value": strings.Repeat("v", 900_000), "absent": absent})
				if end != "Unknown" && !strings.Contains(end, "the client certificate has expired") {
					t.Errorf("a large put with %+v: got %q, want an error that says that the certificate has expired", dst, end)
				}
			}
		}

		time.Sleep(time.Until(held.Add(lockTTL/3 + time.Second))) // the lock's first renewal fails
		ca.Issue(d.language, time.Hour)
		watch.await(t, fmt.Sprintf(`{%q:"v"}`, key("watched")))
		if token, end := waiter.next(t); token == "" {
			t.Errorf("the wait for a lock has ended with %s", end)
		}
		time.Sleep(time.Until(held.Add(lockTTL)))
		d.expect(t, running, "held", args{"id": lock.id}, "true")
	})
}

func errorOf(_, end string) error {
	if end != "" {
		return fmt.Errorf("the call has ended with %s", end)
	}
	return nil
}

// filesStep is a state of a client's files and of its server's CA.
type filesStep struct {
	name          string
	ca, cert, key []byte // nil removes the file
	serverCA      *harness.CA
	want          string // the certificate that the server sees
}

func TestOnlyUsableFilesReplaceCertificateAndCA(t *testing.T) {
	t.Parallel()
	first, second := harness.NewCA(t), harness.NewCA(t)
	for _, ca := range []*harness.CA{first, second} {
		for _, name := range []string{"node", "old", "new"} {
			ca.Issue(name, time.Hour)
		}
	}
	first.IssueBetween("early", time.Hour, 2*time.Hour)
	first.IssueBetween("expired", -time.Hour, -time.Minute)
	oldCert, oldKey, oldCA := first.Read("old.crt"), first.Read("old.key"), first.Read("ca.crt")
	newCert, newKey, newCA := first.Read("new.crt"), first.Read("new.key"), second.Read("ca.crt")
	steps := []filesStep{
		{"first files", oldCA, oldCert, oldKey, first, "old"},
		{"mismatched pair", oldCA, newCert, oldKey, first, "old"},
		{"empty key", oldCA, newCert, []byte{}, first, "old"},
		{"missing key", oldCA, newCert, nil, first, "old"},
		{"half-written chain", oldCA, slices.Concat(newCert, oldCA[:200]), newKey, first, "old"},
		{"half-written CA", slices.Concat(newCA, oldCA[:200]), oldCert, oldKey, first, "old"},
		{"empty CA", []byte{}, oldCert, oldKey, first, "old"},
		{"not valid yet", oldCA, first.Read("early.crt"), first.Read("early.key"), first, "old"},
		{"expired", oldCA, first.Read("expired.crt"), first.Read("expired.key"), first, "old"},
		{"renewed pair", oldCA, newCert, newKey, first, "new"},
		{"renewed CA", newCA, newCert, newKey, second, "new"},
		{"removed CA", oldCA, newCert, newKey, second, ""},
	}

	for language := range strings.FieldsSeq(certificateLanguages) {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			if language != "go" {
				checkFiles(t, language, steps...)
				return
			}

			// Go has to wait for each step, so each gets a client of its own.
			var running sync.WaitGroup
			for i, step := range steps[1:] {
				before := steps[0]
				if step.want == "" {
					before = steps[i] // it has the CA that this step removes
				}
				running.Go(func() { t.Run(step.name, func(t *testing.T) { checkFiles(t, language, before, step) }) })
			}
			running.Wait()
		})
	}
}

// checkFiles takes a client through the steps. The server closes each connection, so each call shows which files the
// client uses.
func checkFiles(t *testing.T, language string, steps ...filesStep) {
	var serverCA atomic.Pointer[harness.CA]
	var shown atomic.Value
	node := newFakeCluster(t, "200").servers[0].Config.Handler
	server := harness.NewUnstartedServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		shown.Store(r.TLS.PeerCertificates[0].Subject.CommonName)
		w.Header().Set("Connection", "close")
		node.ServeHTTP(w, r)
	}))
	server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{Certificates: serverCA.Load().TLS("node").Certificates, ClientAuth: tls.RequireAnyClientCert}, nil
	}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	dst := target{Nodes: []string{strings.Replace(server.URL, "127.0.0.1", "localhost", 1)}, Timeout: 2}
	dir := t.TempDir() + "/"
	d := driverOf(t, language, []string{"DHT_CA=" + dir + "ca", "DHT_CERT=" + dir + "cert", "DHT_KEY=" + dir + "key"})

	for i, step := range steps {
		for name, text := range map[string][]byte{"ca": step.ca, "cert": step.cert, "key": step.key} {
			must(t, os.WriteFile(dir+name, text, 0o600))
			if text == nil {
				must(t, os.Remove(dir+name))
			}
		}
		serverCA.Store(step.serverCA)
		shown.Store("")
		skipCheckInterval(t, d)
		if language == "go" && i > 0 {
			time.Sleep(checkInterval)
		}

		if _, end := d.do(t, dst, "get", args{"key": "k"}); shown.Load() != step.want {
			t.Errorf("%s: the server saw the certificate %q, want %q; the call ended with %q", step.name, shown.Load(), step.want, end)
		}
	}
}

//go:build e2e

package docs_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const (
	paymentsLock   = "locks/pay day+1//50%" // needs escaping in a path
	payer          = "accounts/anna"
	payee          = `accounts/"bert"` // needs escaping in JSON
	openingBalance = 1_000_000
)

// TestJavaExample compiles docs/examples/Payments.java once, and runs each scenario against its own cluster.
func TestJavaExample(t *testing.T) {
	t.Parallel()
	harness.Need(t, "java", "javac")
	classes := t.TempDir()
	javac := exec.Command("javac", "--release", "17", "-Xlint:all", "-Werror", "-d", classes, harness.Path(t, "docs/examples/Payments.java"))
	if out, err := javac.CombinedOutput(); err != nil {
		t.Fatalf("javac: %v\n%s", err, out)
	}

	for _, scenario := range []struct {
		name  string
		nodes int
		run   func(*testing.T, *paymentsFixture)
	}{
		{"PaysOnceThroughLostResponseKillAndRollingRestart", 3, testPaysOnceThroughFailures},
		{"PaysTwiceWithoutIdempotencyKey", 1, testPaysTwiceWithoutIdempotencyKey},
		{"RetriesGatewayErrorAndStalledBody", 1, testRetriesGatewayErrorAndStalledBody},
		{"SkipsNodeThatLeftCluster", 2, testSkipsNodeThatLeftCluster},
		{"DiscardsGrantThatExpiredBeforeRetry", 1, func(t *testing.T, f *paymentsFixture) { testDiscardsExpiredGrant(t, f, "POST") }},
		{"DiscardsGrantThatExpiredDuringRenewal", 1, func(t *testing.T, f *paymentsFixture) { testDiscardsExpiredGrant(t, f, "PATCH") }},
		{"StopsPayingAfterLosingLock", 1, testStopsPayingAfterLosingLock},
		{"DeclinesOverdraftAndStopsOnForbiddenKey", 1, testDeclinesOverdraftAndStopsOnForbiddenKey},
	} {
		t.Run(scenario.name, func(t *testing.T) {
			t.Parallel()
			scenario.run(t, newPaymentsFixture(t, classes, scenario.nodes))
		})
	}
}

func testPaysOnceThroughFailures(t *testing.T, f *paymentsFixture) {
	p := f.start(f.proxies)
	p.awaitLock()

	f.inject("POST", "/db", func(*harness.Node, *http.Response) error { return errDropResponse })
	must(t, p.pay())

	killed := make(chan *harness.Node, 1)
	f.inject("POST", "/db", func(n *harness.Node, _ *http.Response) error {
		n.Kill()
		killed <- n
		return errDropResponse
	})
	must(t, p.pay())

	p.payDuring(func() {
		(<-killed).Restart()
		for _, n := range f.nodes {
			harness.AwaitSettled(t, f.nodes)
			must(t, n.Stop())
			n.Restart()
		}
		harness.AwaitSettled(t, f.nodes)
	})

	must(t, p.finish())
	f.expectTransferred(p.payments)
	harness.VerifyMissing(t, []string{paymentsLock}, f.nodes[0])
}

// This is the control for testPaysOnceThroughFailures: it shows that a dropped response does cause a duplicate.
func testPaysTwiceWithoutIdempotencyKey(t *testing.T, f *paymentsFixture) {
	f.stripIdempotency.Store(true)
	p := f.start(f.proxies)
	p.awaitLock()

	f.inject("POST", "/db", func(*harness.Node, *http.Response) error { return errDropResponse })
	must(t, p.pay())
	f.expectTransferred(2)
}

func testRetriesGatewayErrorAndStalledBody(t *testing.T, f *paymentsFixture) {
	p := f.start(f.proxies)
	p.awaitLock()

	f.inject("POST", "/db", func(_ *harness.Node, resp *http.Response) error {
		resp.StatusCode = http.StatusBadGateway
		return nil
	})
	must(t, p.pay())

	f.inject("POST", "/db", func(_ *harness.Node, resp *http.Response) error {
		resp.Body.Close()
		stalled, writer := io.Pipe()
		context.AfterFunc(resp.Request.Context(), func() { writer.Close() })
		resp.Body = stalled
		return nil
	})
	must(t, p.pay())
	f.expectTransferred(2)
}

func testSkipsNodeThatLeftCluster(t *testing.T, f *paymentsFixture) {
	p := f.start([]string{f.nodes[1].Address(), f.nodes[0].Address()})
	p.awaitLock()

	p.payDuring(func() { must(t, f.nodes[1].Leave()) })
	must(t, p.pay())
	f.expectTransferred(p.payments)
}

// testDiscardsExpiredGrant drops the first successful response to a lock request with the given method. Before the
// example can retry, its lock expires and another client acquires it.
func testDiscardsExpiredGrant(t *testing.T, f *paymentsFixture, method string) {
	var rivalToken atomic.Int64
	f.inject(method, "/db/"+paymentsLock, func(*harness.Node, *http.Response) error {
		token, err := f.takeOverLock("8s") // outlasts one long poll of the example
		if err != nil {
			t.Error(err)
		}
		rivalToken.Store(token)
		return errDropResponse
	})

	p := f.start(f.proxies)
	if token := p.awaitLock(); token <= rivalToken.Load() {
		t.Fatalf("the example holds the lock with token %d, want a token above the rival's %d", token, rivalToken.Load())
	}
	must(t, p.pay())
	f.expectTransferred(1)
}

func testStopsPayingAfterLosingLock(t *testing.T, f *paymentsFixture) {
	p := f.start(harness.Addresses(f.nodes))
	p.awaitLock()
	_, err := f.takeOverLock("1h")
	must(t, err)

	must(t, p.submit(payee, 1, "declined"))
	p.expectFailure("the lock was lost")
	f.expectTransferred(0)
	harness.VerifyValues(t, harness.Pairs{paymentsLock: "rival"}, f.nodes[0])
}

func testDeclinesOverdraftAndStopsOnForbiddenKey(t *testing.T, f *paymentsFixture) {
	p := f.start([]string{harness.DeadAddress(t), "https://" + f.nodes[0].Address() + "/"})
	p.awaitLock()

	must(t, p.submit(payee, openingBalance+1, "declined"))
	must(t, p.pay())
	if p.submit("other/bert", 1, "paid") == nil {
		t.Error("the example paid into a key that its token may not write")
	}
	p.expectFailure("IOException: https://" + f.nodes[0].Address() + "/db?atomic: 403")
	f.expectTransferred(1)
	harness.VerifyMissing(t, []string{paymentsLock}, f.nodes[0])
}

// paymentsFixture is a cluster with TLS and tokens. Each node has a proxy that can inject a fault into a response.
type paymentsFixture struct {
	t       *testing.T
	classes string // directory of the compiled example
	ca      *harness.CA
	token   string
	nodes   []*harness.Node
	proxies []string // addresses, in the order of nodes

	pendingFault     atomic.Pointer[responseFault]
	stripIdempotency atomic.Bool // whether the proxies remove the idempotency headers from requests
}

// responseFault changes one response. If apply returns an error, the proxy closes the connection without responding.
type responseFault struct {
	method, path string
	apply        func(*harness.Node, *http.Response) error
}

var errDropResponse = errors.New("drop the response")

func newPaymentsFixture(t *testing.T, classes string, size int) *paymentsFixture {
	t.Helper()
	ca := harness.NewCA(t)
	ca.Issue("node", time.Hour)
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "payments", "read:accounts/", "write:accounts/", "read:locks/", "write:locks/")

	f := &paymentsFixture{t: t, classes: classes, ca: ca, token: tokens.ByName["payments"]}
	f.nodes = harness.ClusterOf(t, size, harness.Spec{Durable: true, Token: tokens.ByName["admin"], Args: []string{
		"--partitions", "16", "--secret", harness.Secret, "--tokens", tokens.Path,
		"--tls-cert", ca.File("node.crt"), "--tls-key", ca.File("node.key"),
	}})
	harness.AwaitSettled(t, f.nodes)
	if size >= 3 {
		harness.AwaitAllVoters(t, f.nodes)
	}
	harness.Load(t, harness.Pairs{payer: strconv.Itoa(openingBalance), payee: "0"}, f.nodes[0])

	for _, n := range f.nodes {
		f.proxies = append(f.proxies, f.startProxy(n))
	}
	return f
}

func (f *paymentsFixture) startProxy(n *harness.Node) (address string) {
	target := &url.URL{Scheme: "http", Host: n.Address()}
	server := harness.NewUnstartedServer(f.t, &httputil.ReverseProxy{
		FlushInterval: -1, // sends the headers even if the body stalls
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			if f.stripIdempotency.Load() {
				r.Out.Header.Del("Idempotency-Key")
				r.Out.Header.Del("DHT-Idempotency")
			}
		},
		ModifyResponse: func(resp *http.Response) error {
			fault := f.pendingFault.Load()
			matches := fault != nil && resp.Request.Method == fault.method && resp.Request.URL.Path == fault.path
			if matches && resp.StatusCode == http.StatusOK && f.pendingFault.CompareAndSwap(fault, nil) {
				return fault.apply(n, resp)
			}
			return nil
		},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	server.TLS = f.ca.TLS("node")
	server.StartTLS()
	return strings.Replace(server.URL, "127.0.0.1", "localhost", 1) // the name in the certificate
}

// inject applies a fault to the next successful response to a request with this method and path.
func (f *paymentsFixture) inject(method, path string, apply func(*harness.Node, *http.Response) error) {
	f.pendingFault.Store(&responseFault{method, path, apply})
}

// takeOverLock makes the example's lock expire, acquires it for a rival, and returns the rival's fencing token.
func (f *paymentsFixture) takeOverLock(ttl string) (int64, error) {
	n, path := f.nodes[0], harness.KeyPath(paymentsLock)
	if _, err := n.Do("PATCH", path, nil, "DHT-TTL", "1ms"); err != nil {
		return 0, err
	}
	resp, err := n.Do("PUT", path, []byte("rival"), "If-None-Match", "*", "Prefer", "wait=60", "DHT-TTL", ttl)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.Trim(resp.Header.Get("ETag"), `"`), 10, 64)
}

// expectTransferred checks both balances, and that the last injected fault has occurred.
func (f *paymentsFixture) expectTransferred(amount int) {
	f.t.Helper()
	if fault := f.pendingFault.Load(); fault != nil {
		f.t.Errorf("the example sent no successful %s %s", fault.method, fault.path)
	}
	harness.VerifyValues(f.t, harness.Pairs{payer: strconv.Itoa(openingBalance - amount), payee: strconv.Itoa(amount)}, f.nodes[0])
}

// paymentsProcess is a running instance of the example.
type paymentsProcess struct {
	t        *testing.T
	cmd      *exec.Cmd
	stdin    io.WriteCloser
	stdout   *bufio.Scanner
	stderr   harness.Buffer
	payments int // number of calls to pay
}

func (f *paymentsFixture) start(addresses []string) *paymentsProcess {
	t := f.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*commandTimeout)
	t.Cleanup(cancel)

	p := &paymentsProcess{t: t, cmd: exec.CommandContext(ctx, "java", "-cp", f.classes, "Payments", paymentsLock)}
	p.cmd.Env = append(os.Environ(), "DHT_ADDR="+strings.Join(addresses, ","), "DHT_TOKEN="+f.token, "DHT_CA="+f.ca.File("ca.crt"))
	p.cmd.Stderr = &p.stderr
	stdout, err := p.cmd.StdoutPipe()
	must(t, err)
	p.stdout = bufio.NewScanner(stdout)
	p.stdin, err = p.cmd.StdinPipe()
	must(t, err)

	must(t, p.cmd.Start())
	t.Cleanup(func() {
		_ = p.cmd.Wait() // the context has killed the process, unless it had exited
		t.Logf("the example's stderr:\n%s", p.stderr.String())
	})
	return p
}

// awaitLock waits until the example reports that it holds the lock, and returns its fencing token.
func (p *paymentsProcess) awaitLock() (token int64) {
	p.t.Helper()
	p.stdout.Scan()
	if _, err := fmt.Sscanf(p.stdout.Text(), "locked with fencing token %d", &token); err != nil {
		p.t.Fatalf("the example printed %q, want its fencing token", p.stdout.Text())
	}
	return token
}

// submit sends one payment to the example, and checks the result that it prints.
func (p *paymentsProcess) submit(to string, amount int, wantResult string) error {
	line := fmt.Sprintf("%s %s %d", payer, to, amount)
	if _, err := fmt.Fprintln(p.stdin, line); err != nil {
		return err
	}
	if want := wantResult + " " + line; !p.stdout.Scan() || p.stdout.Text() != want {
		return fmt.Errorf("the example printed %q, want %q", p.stdout.Text(), want)
	}
	return nil
}

// pay transfers 1 from payer to payee.
func (p *paymentsProcess) pay() error {
	p.payments++
	return p.submit(payee, 1, "paid")
}

// payDuring makes one payment after another while action runs.
func (p *paymentsProcess) payDuring(action func()) {
	p.t.Helper()
	var done atomic.Bool
	result := make(chan error, 1)
	go func() {
		var err error
		for err == nil && !done.Load() {
			err = p.pay()
		}
		result <- err
	}()

	action()
	done.Store(true)
	must(p.t, <-result)
}

// finish ends the example's input, and waits for it to exit.
func (p *paymentsProcess) finish() error {
	p.stdin.Close()
	return p.cmd.Wait()
}

func (p *paymentsProcess) expectFailure(message string) {
	p.t.Helper()
	if err := p.finish(); err == nil || !strings.Contains(p.stderr.String(), message) {
		p.t.Errorf("the example exited with %v, want a failure with %q", err, message)
	}
}

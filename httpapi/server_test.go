package httpapi_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/httpapi"
	"pipelinedht/partition"
)

// fixture is a Server over fakes, with clients that connect by TCP or by pipes.
type fixture struct {
	table   *fakeTable
	cluster *fakeCluster
	server  *httpapi.Server
	connect func() (net.Conn, error)
	served  chan error
}

func newFixture(cfg httpapi.Config) *fixture {
	f := &fixture{table: newFakeTable(), cluster: newFakeCluster(), served: make(chan error, 1)}
	cfg.Name, cfg.Table, cfg.Cluster = "peer3", f.table, f.cluster
	cfg.BrowserHosts = []string{"Node"} // as in ask
	f.server = httpapi.New(cfg)
	return f
}

// start runs a server on a port of its own until the test ends.
func start(t *testing.T, limits httpapi.Limits) *fixture {
	t.Helper()
	return startWith(t, httpapi.Config{Limits: limits})
}

func startWith(t *testing.T, cfg httpapi.Config) *fixture {
	t.Helper()
	f := newFixture(cfg)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f.connect = func() (net.Conn, error) { return net.Dial("tcp", ln.Addr().String()) }
	f.serve(t, ln)
	return f
}

// simulated runs test with a server and clients in simulated time.
func simulated(t *testing.T, limits httpapi.Limits, test func(t *testing.T, f *fixture)) {
	t.Helper()
	simulatedWith(t, func() httpapi.Config { return httpapi.Config{Limits: limits} }, test)
}

func simulatedWith(t *testing.T, cfg func() httpapi.Config, test func(t *testing.T, f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(cfg())
		ln := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		f.connect = func() (net.Conn, error) {
			client, server := net.Pipe()
			ln.conns <- server
			synctest.Wait()
			return client, nil
		}
		f.serve(t, ln)
		test(t, f)
	})
}

// pipes is a listener for clients in the same process.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case nc := <-p.conns:
		return nc, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (f *fixture) serve(t *testing.T, ln net.Listener) {
	go func() { f.served <- f.server.Serve(ln) }()
	t.Cleanup(func() {
		if err := f.server.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := <-f.served; err != nil {
			t.Errorf("serve: %v", err)
		}
		if held := f.table.held.Load(); held != 0 {
			t.Errorf("%d results of the table were never closed", held)
		}
	})
}

// client is one connection that stays.
type client struct {
	net.Conn
	t      *testing.T
	reader *bufio.Reader
}

func (f *fixture) dial(t *testing.T) *client {
	t.Helper()
	conn, err := f.connect()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Hour))
	return &client{conn, t, bufio.NewReader(conn)}
}

// send sends text without waiting for the server to read it. An error shows when the answer is read.
func (c *client) send(text string) { go io.WriteString(c.Conn, text) }

func (c *client) get(path string) { c.send("GET " + path + " HTTP/1.1\r\nHost: x\r\n\r\n") }

// receive reads the answer to a request with that method.
func (c *client) receive(method string) answer {
	c.t.Helper()
	resp, err := http.ReadResponse(c.reader, &http.Request{Method: method})
	if err != nil {
		c.t.Fatalf("answer: %v", err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatalf("answer: %v", err)
	}
	return answer{resp.StatusCode, resp.Header, string(body)}
}

// expectEnd waits until the server has closed the connection.
func (c *client) expectEnd() {
	c.t.Helper()
	var timeout net.Error
	if _, err := io.Copy(io.Discard, c.reader); errors.As(err, &timeout) && timeout.Timeout() {
		c.t.Error("the connection is still open")
	}
}

// answer is a whole response.
type answer struct {
	status int
	header http.Header
	body   string
}

// raw sends the text of one request on a new connection. With hangUp the client sends nothing more.
func (f *fixture) raw(t *testing.T, request string, hangUp bool) answer {
	t.Helper()
	c := f.dial(t)
	defer c.Close()
	if hangUp {
		io.WriteString(c, request)
		c.Conn.(*net.TCPConn).CloseWrite()
	} else {
		c.send(request)
	}
	method, _, _ := strings.Cut(request, " ")
	return c.receive(method)
}

// ask sends a request. Each header has the form "Name: value".
func (f *fixture) ask(t *testing.T, method, target, body string, headers ...string) answer {
	t.Helper()
	var request strings.Builder
	fmt.Fprintf(&request, "%s %s HTTP/1.1\r\nHost: node\r\n", method, target)
	if body != "" {
		fmt.Fprintf(&request, "Content-Length: %d\r\n", len(body))
	}
	for _, header := range headers {
		request.WriteString(header + "\r\n")
	}
	return f.raw(t, request.String()+"Connection: close\r\n\r\n"+body, false)
}

func (a answer) expect(t *testing.T, status int, body string) {
	t.Helper()
	if a.status != status || a.body != body {
		t.Errorf("got %d %.200q, want %d %.200q", a.status, a.body, status, body)
	}
}

// expectLine checks an error. The answer must have the status, and one plain line with the words.
func (a answer) expectLine(t *testing.T, status int, words ...string) {
	t.Helper()
	if a.status != status {
		t.Errorf("status: got %d %q, want %d", a.status, a.body, status)
	}
	line, ok := strings.CutSuffix(a.body, "\n")
	if !ok || strings.ContainsAny(line, "\r\n") {
		t.Errorf("body: got %q, want one line", a.body)
	}
	a.expectHeader(t, "Content-Type", "text/plain; charset=utf-8")
	for _, word := range words {
		if !strings.Contains(line, word) {
			t.Errorf("body: got %q, want %q in it", line, word)
		}
	}
}

func (a answer) expectHeader(t *testing.T, name, want string) {
	t.Helper()
	if got := a.header.Get(name); got != want {
		t.Errorf("%s: got %q, want %q", name, got, want)
	}
}

// firstLine returns the answer without the lines behind the first one.
func (a answer) firstLine() answer {
	a.body = strings.SplitAfter(a.body, "\n")[0]
	return a
}

func TestHealth(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for _, path := range []string{"/", "/healthz", "/readyz"} {
		f.ask(t, "HEAD", path, "").expect(t, 200, "")
	}
	f.cluster.fail = errNotReady
	f.ask(t, "GET", "/healthz", "").expect(t, 200, "")
	for _, path := range []string{"/", "/readyz"} {
		a := f.ask(t, "GET", path, "").firstLine()
		a.expectLine(t, 503, "not ready: the copies are not in sync yet")
		a.expectHeader(t, "Retry-After", "1")
	}
}

func TestStatusIsJSON(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.ask(t, "GET", "/dht/raft", "").expect(t, 200, `{"state":"leader","term":4}`+"\n")
	a := f.ask(t, "GET", "/dht/status", "")
	a.expect(t, 200, `{"name":"peer3"}`+"\n")
	a.expectHeader(t, "Content-Type", "application/json")
}

func TestRoutesThatDoNotExist(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for _, path := range []string{"/nothing", "/db.", "/DB/k", "/dht", "/dht/", "/dht/peers/", "/dht%2Fpeers", "//", "/./", "/dht/../db", "/dht/peer"} {
		f.ask(t, "GET", path, "").expectLine(t, 404, "there is no", "/help")
	}
	f.ask(t, "GET", "/"+strings.Repeat("x", 10_000), "").expectLine(t, 404, "xxx... here")
}

func TestMethodsThatRoutesDoNotHave(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for path, allow := range map[string]string{
		"/db": "GET, HEAD, POST", "/dht/peers": "GET, HEAD", "/dht/ring": "GET, HEAD", "/dht/raft": "GET, HEAD",
		"/dht/status": "GET, HEAD", "/dht/join": "POST, PUT", "/dht/leave": "GET, POST, DELETE", "/dht/forget": "POST",
		"/dht/config": "GET, HEAD, POST", "/dht/recover": "GET, HEAD, POST", "/healthz": "GET, HEAD",
		"/readyz": "GET, HEAD", "/metrics": "GET, HEAD", "/db/k": "GET, HEAD, PUT, POST, PATCH, DELETE, LOCK, UNLOCK",
	} {
		for _, method := range []string{"TRACE", "OPTIONS", "BREW"} {
			a := f.ask(t, method, path, "")
			a.expectLine(t, 405, method+" is not allowed here: use "+allow)
			a.expectHeader(t, "Allow", allow)
		}
	}
}

func TestMetricsCountWhatWasAnswered(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.ask(t, "PUT", "/db/k", "v")
	for range 3 {
		f.ask(t, "GET", "/db/k", "")
	}
	f.ask(t, "GET", "/db/missing", "", "Prefer: handling=strict")
	f.ask(t, "LOCK", "/db/k", "")
	f.ask(t, "BREW", "/db/k", "")
	f.ask(t, "GET", "/nothing", "")
	a := f.ask(t, "GET", "/metrics", "")
	for _, line := range []string{
		`dht_http_requests_total{code="200",method="PUT",route="/db/{key}"} 1`,
		`dht_http_requests_total{code="200",method="GET",route="/db/{key}"} 3`,
		`dht_http_requests_total{code="404",method="GET",route="/db/{key}"} 1`,
		`dht_http_requests_total{code="200",method="LOCK",route="/db/{key}"} 1`,
		`dht_http_requests_total{code="405",method="other",route="/db/{key}"} 1`,
		`dht_http_requests_total{code="404",method="GET",route="other"} 1`,
		`dht_http_request_seconds_count{method="GET",route="/db/{key}"} 4`,
		`dht_http_connections `, // 1, or more while the server closes those before
		`go_goroutines`,
	} {
		if !strings.Contains(a.body, "\n"+line) {
			t.Errorf("no line %q in\n%s", line, a.body)
		}
	}
}

func TestPeerConnectionsGoToTheTransport(t *testing.T) {
	server := httpapi.New(httpapi.Config{
		Name: "peer3", Table: newFakeTable(), Cluster: newFakeCluster(),
		Peer: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "the transport") }),
	})
	w := httptest.NewRecorder()
	server.ServeHTTP(w, httptest.NewRequest("GET", httpapi.PeerPath, nil))
	if got := w.Body.String(); got != "the transport" {
		t.Errorf("GET %s: got %q, want the transport's answer", httpapi.PeerPath, got)
	}
}

func TestCloseEndsTheRequestsUnderWayAndWaitsForThem(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.block, f.table.entered = make(chan struct{}), make(chan struct{})
	c := f.dial(t)
	c.get("/db/k")
	<-f.table.entered
	if err := f.server.Close(); err != nil {
		t.Fatal(err)
	}
	if n := f.table.calls.Load(); n != 0 {
		t.Errorf("%d calls of the table go on", n)
	}
	c.expectEnd()
}

func TestARequestEndsWhenItsClientHangsUp(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		f.table.block, f.table.entered = make(chan struct{}), make(chan struct{})
		for _, request := range []string{"GET /db/k HTTP/1.1\r\nHost: x\r\n\r\n", putHead("k", 1) + "v", putHead("k", 100_000) + strings.Repeat("v", 100_000)} {
			c := f.dial(t)
			c.send(request)
			<-f.table.entered
			c.Close()
			time.Sleep(time.Second)
			if n := f.table.calls.Load(); n != 0 {
				t.Errorf("%.20q: the table is still at work", request)
			}
		}
	})
}

func TestShutdownLetsTheRequestsUnderWayFinish(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		f.table.set("k", "v", 5)
		idle, idlePlain, busy := f.dial(t), f.dial(t), f.dial(t)
		idle.get("/healthz")
		idle.receive("GET")
		idlePlain.get("/db/k")
		idlePlain.receive("GET")
		f.table.block, f.table.entered = make(chan struct{}), make(chan struct{})
		busy.get("/db/k")
		<-f.table.entered
		stopped := make(chan error, 1)
		go func() { stopped <- f.server.Shutdown(t.Context()) }()
		idle.expectEnd()
		idlePlain.expectEnd()
		close(f.table.block)
		busy.receive("GET").expect(t, 200, "v")
		if err := <-stopped; err != nil {
			t.Errorf("shutdown: %v", err)
		}
	})
}

func TestShutdownDoesNotWaitForClientsThatSayNothing(t *testing.T) {
	for _, said := range []string{"", "GET /healthz HT", "GET /healthz HTTP/1.1\r\nHost: x\r\n"} {
		simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
			c := f.dial(t)
			c.send(said)
			begun := time.Now()
			if err := f.server.Shutdown(t.Context()); err != nil {
				t.Errorf("shutdown: %v", err)
			}
			if took := time.Since(begun); took > time.Second {
				t.Errorf("shutdown took %v for a client that said %q", took, said)
			}
			c.expectEnd()
		})
	}
}

// Programs open connections in advance. One that was never used is no request that was cut off.
func TestAConnectionWithoutARequestIsNoFailureOfAShortShutdown(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		c := f.dial(t)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		if err := f.server.Shutdown(ctx); err != nil {
			t.Errorf("shutdown: %v", err)
		}
		c.expectEnd()
	})
}

func TestShutdownAnswersAClientThatHasJustConnected(t *testing.T) {
	simulated(t, httpapi.Limits{}, func(t *testing.T, f *fixture) {
		c := f.dial(t)
		stopped := make(chan error, 1)
		go func() { stopped <- f.server.Shutdown(t.Context()) }()
		time.Sleep(102 * time.Millisecond)
		c.get("/healthz")
		c.receive("GET").expect(t, 200, "")
		if err := <-stopped; err != nil {
			t.Errorf("shutdown: %v", err)
		}
	})
}

func TestADrainingServerAnswersAndEndsItsConnections(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.set("k", "v", 5)
	c := f.dial(t)
	c.get("/db/k")
	c.receive("GET").expect(t, 200, "v")
	f.server.Drain()
	c.get("/db/k")
	c.receive("GET").expect(t, 200, "v")
	c.expectEnd()
}

// A lax proxy may see the end of a request at another place than net/http, and may send the requests of all
// clients on one connection. The rest of one request must not be taken for a new request. Its body would be
// the next client's request, with the token in it.
func TestNothingIsSmuggledPastAProxy(t *testing.T) {
	steal := "PUT /db/stolen HTTP/1.1\r\nHost: x\r\nContent-Length: 90\r\n\r\n"
	for what, request := range map[string]string{
		"a length beside chunks": fmt.Sprintf("POST /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", len(steal)+5),
		"chunks in HTTP/1.0":     "POST /db/k HTTP/1.0\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n",
	} {
		f := start(t, httpapi.Limits{})
		c := f.dial(t)
		c.send(request + steal + "GET /db/k HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer of-another-client\r\n\r\n" + strings.Repeat(" ", 90))
		if a := c.receive("POST"); a.status != 200 {
			t.Errorf("%s: got %d %q, want 200", what, a.status, a.body)
		}
		c.expectEnd()
		if v, ok := f.table.get("stolen"); ok {
			t.Errorf("%s: the rest was taken for a request, which stored %q", what, v)
		}
	}
}

// A client that follows or waits may do so for an hour. That is not how long the node takes.
func TestFeedsAndWaitsAreNotInTheLatencies(t *testing.T) {
	f := start(t, httpapi.Limits{})
	go func() { f.table.events <- []partition.Event{syncedEvent(7)} }()
	lines := f.dial(t).feed(t, "/db?watch&since=now")
	expectLines(t, lines, `{"event":"synced","id":"00000000000000c1-7"}`)
	f.ask(t, "GET", "/db/k", "", "Prefer: wait=1")
	if a := f.ask(t, "GET", "/metrics", ""); !strings.Contains(a.body, "\ndht_http_feeds 1\n") {
		t.Error("the feed is not counted")
	}
	f.table.fail = partition.ErrUnavailable // a feed does not end without a reason
	close(f.table.events)
	if _, err := io.Copy(io.Discard, lines); err != nil {
		t.Error(err)
	}
	a := f.ask(t, "GET", "/metrics", "")
	for _, line := range []string{
		"dht_http_feeds 0",
		`dht_http_requests_total{code="200",method="GET",route="/db"} 1`,
		`dht_http_requests_total{code="200",method="GET",route="/db/{key}"} 1`,
	} {
		if !strings.Contains(a.body, "\n"+line+"\n") {
			t.Errorf("no line %q in\n%s", line, a.body)
		}
	}
	if strings.Contains(a.body, `dht_http_request_seconds_count{method="GET",route="/db`) {
		t.Errorf("a feed or a wait is in the latencies:\n%s", a.body)
	}
}

//go:build e2e

package proxy_test

import (
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// startInterceptingProxy returns the address of a proxy for n. It forwards a request unless intercept returns true.
func startInterceptingProxy(t *testing.T, n *harness.Node, intercept func(w http.ResponseWriter, r *http.Request) bool) string {
	t.Helper()
	to := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	to.ErrorLog = log.New(io.Discard, "", 0)
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !intercept(w, r) {
			to.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(proxy.Close)
	return proxy.Listener.Addr().String()
}

const loginPage = "<html><body>Please log in</body></html>"

// TestCLIFailsWhenProxyRespondsInsteadOfNode uses a proxy that responds to everything itself, like a captive portal.
func TestCLIFailsWhenProxyRespondsInsteadOfNode(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	for _, status := range []int{http.StatusOK, http.StatusForbidden, http.StatusBadGateway, http.StatusGatewayTimeout} {
		address := startInterceptingProxy(t, n, func(w http.ResponseWriter, _ *http.Request) bool {
			w.Header().Set("Content-Type", "text/html")
			w.WriteHeader(status)
			io.WriteString(w, loginPage)
			return true
		})
		for _, line := range []string{
			"get k", "get k --wait 1s", "get -r k", "put k v", "del k", "keys", "keys --local", "export", "where k", "lock --timeout 1s k -- echo locked",
			"peers", "status", "ready", "leave", "join p:localhost:1", "forget peer2", "backup -", "raft recover --yes",
		} {
			command, rest, _ := strings.Cut(line, " ")
			r := harness.Exec(t, "", append([]string{command, "--addr", address}, strings.Fields(rest)...)...)
			printed := strings.TrimSuffix(r.Stdout, `{"status":500,"detail":"the export has failed"}`+"\n")
			if r.Exit == harness.ExitOK || r.Exit == harness.ExitNotFound || printed != "" || strings.Contains(r.Stderr, "<html") {
				t.Errorf("a proxy responds with %d, and dht %s: got %+v, want an error without the page", status, line, r)
			}
		}
	}
}

// TestCLIWorksBehindRestrictiveProxy uses a proxy that rejects %2F, as Apache does, and times out long polls early.
func TestCLIWorksBehindRestrictiveProxy(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	gaveUp := make(chan bool, 1)
	address := startInterceptingProxy(t, n, func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case strings.Contains(r.URL.EscapedPath(), "%2F"):
			http.Error(w, loginPage, http.StatusNotFound)
			return true
		case strings.Contains(r.Header.Get("Prefer"), "wait="):
			select {
			case gaveUp <- true:
				time.Sleep(1100 * time.Millisecond) // an earlier timeout would count as a broken proxy
				http.Error(w, loginPage, http.StatusGatewayTimeout)
				return true
			default:
			}
		}
		return false
	})

	run := func(stdout string, args ...string) {
		t.Helper()
		if r := harness.Exec(t, "", append(args, "--addr", address)...); r.Exit != harness.ExitOK || r.Stdout != stdout {
			t.Errorf("dht %q: got %+v, want %q", args, r, stdout)
		}
	}

	run("", "put", "users/7", "Ada")
	run("Ada", "get", "users/7")
	run("users/7\n", "keys", "users/")
	run("", "del", "users/7", "--strict")

	value := make(chan harness.Result)
	go func() { value <- harness.Exec(t, "", "get", "users/8", "--wait", "20s", "--addr", address) }()
	harness.Await(t, 20*time.Second, "the proxy gives up", func() error {
		if len(gaveUp) == 0 {
			return errors.New("not yet")
		}
		return nil
	})
	must(t, n.Put("users/8", "late"))
	if r := <-value; r.Exit != harness.ExitOK || r.Stdout != "late" {
		t.Errorf("dht get --wait: got %+v, want the value that came after the proxy gave up", r)
	}
}

// TestCLIWorksBehindProxyPathPrefix uses a proxy that serves the node under /table.
func TestCLIWorksBehindProxyPathPrefix(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	address := startInterceptingProxy(t, n, func(w http.ResponseWriter, r *http.Request) bool {
		path, isOurs := strings.CutPrefix(r.URL.EscapedPath(), "/table/")
		if !isOurs {
			http.NotFound(w, r)
			return true
		}
		below, err := url.Parse("/" + path)
		must(t, err)
		r.URL.Path, r.URL.RawPath = below.Path, below.RawPath
		return false
	}) + "/table"
	file := filepath.Join(harness.Dir(t, "backup"), "backup")
	for _, c := range []struct{ line, want string }{
		{"put a//b v", ""}, {"get a//b", "v"}, {"keys", "a//b\n"}, {"peers", "peer1\n"}, {"backup " + file, "1 key in"}, {"status", "healthy"},
		{"watch a --timeout 300ms", ""}, {"verify -t 300ms", "linearizable"}, {"del -r a --yes", ""},
	} {
		if r := harness.Exec(t, "", append(strings.Fields(c.line), "--addr", address)...); r.Exit != harness.ExitOK || !strings.HasPrefix(r.Stdout, c.want) {
			t.Errorf("dht %s: got %+v, want %q", c.line, r, c.want)
		}
	}
}

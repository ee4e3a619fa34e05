//go:build e2e

package browser_test

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// interceptor handles a request in place of a node. It may forward the request.
type interceptor func(w http.ResponseWriter, r *http.Request, forward http.Handler)

// startRelay returns the address of a proxy that passes each request for a node to intercept. If the node is dead, the
// relay breaks the connection.
func startRelay(t *testing.T, n *harness.Node, intercept interceptor) string {
	t.Helper()
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	forward.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	server := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { intercept(w, r, forward) }))
	return server.Listener.Addr().String()
}

// newRelayedEditor opens the console of a single node through a relay.
func newRelayedEditor(t *testing.T, intercept interceptor) editorFixture {
	t.Helper()
	n := harness.Start(t, "peer1", "--partitions", "4")
	return editorFixture{chromium.OpenPage(t, "http://"+startRelay(t, n, intercept)+"/ui#keys/"), t, n}
}

// loseWhile returns an interceptor that answers 502 to some requests while isOn is set.
func loseWhile(isOn *atomic.Bool, isLost func(*http.Request) bool) interceptor {
	return func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if isOn.Load() && isLost(r) {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		forward.ServeHTTP(w, r)
	}
}

// isReadOfKeys reports whether a request reads a value or a listing.
func isReadOfKeys(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path, "/db") && !r.URL.Query().Has("watch") && !isWrite(r)
}

func isWrite(r *http.Request) bool { return r.Method != http.MethodGet && r.Method != http.MethodHead }

// startNginx starts nginx with the manual's settings in front of several nodes, and returns the console's URL.
func startNginx(t *testing.T, upstreams ...string) string {
	t.Helper()
	nginx, settings := webserver.Nginx.Documented(t)
	var servers strings.Builder
	for _, address := range upstreams {
		servers.WriteString("server " + address + "${options}")
	}
	twoServers := regexp.MustCompile(`server 10\.0\.0\.1:9876(?<options>.*\n) *server 10\.0\.0\.2:9876.*\n`)
	settings = twoServers.ReplaceAllString(settings, servers.String())

	address := nginx.Start(t, settings, upstreams[0]) + "/store"
	proxy := harness.NewClient(address)
	defer proxy.Close()
	harness.Await(t, time.Minute, "nginx responds", proxy.CheckReady)
	return "http://" + address + "/ui"
}

// inView returns a JavaScript expression for whether an element is displayed, and wholly inside the window.
func inView(selector string) string {
	return fmt.Sprintf(`(box => box?.height > 0 && box.top >= -1 && box.bottom <= innerHeight + 1)(document.querySelector(%q)?.getBoundingClientRect())`, selector)
}

// recordBlame makes a page add a node's name to its array "blamed" whenever it begins to call that node down.
const recordBlame = `{
	let before = []
	blamed = []
	new MutationObserver(() => {
		const now = Array.from(document.querySelectorAll("#peers .down a"), link => link.textContent)
		now.push(...byID("verdict").textContent.match(/(?<=No answer from )peer\d+/) ?? [])
		blamed.push(...now.filter(name => !before.includes(name)))
		before = now
	}).observe(document.body, {subtree: true, childList: true, attributes: true})
}`

// peerStates is a JavaScript expression for each node's name and state.
const peerStates = `Array.from(byID("peers").rows, row => row.querySelector("a").textContent + " " + row.querySelector(".state").textContent).join()`

//go:build e2e

package browser_test

import (
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

func TestConsoleReportsLostQuorumToTokenForOnePrefix(t *testing.T) {
	t.Parallel()
	spec, tokens := securedSpec(t)
	nodes := harness.ClusterOf(t, 3, spec)
	harness.AwaitSettled(t, nodes)
	p := chromium.OpenPage(t, "http://"+nodes[0].Address()+"/ui")
	signIn(p, tokens.ByName["web"])
	p.AwaitTrue(peerRows + ` === "peer1:link peer2:link peer3:link"`)

	nodes[1].Kill()
	nodes[2].Kill()
	p.AwaitTrue(peerStates + ` === "peer2 unreachable,peer3 unreachable,peer1 not ready"`)
	p.AwaitTrue(peerRows + ` === "peer2:link peer3:link peer1:link"`)
	p.Await("#more-health", "peer1 cannot reach peer2, peer3, and may itself be cut off")
	p.Await("#more-health", "start the missing nodes again")
	p.Await("#health.failing", "no key can be read or written at peer1")
}

func TestConsoleReportsDeadNodeBehindNginx(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1", "--partitions", "4")
	must(t, n.Put("k", "old"))
	address := webserver.Nginx.Start(t, `server {
		listen 80;
		location / { proxy_pass http://10.0.0.1:9876; proxy_set_header Host $http_host; proxy_buffering off; }
	}`, n.Address())
	proxy := harness.NewClient(address)
	defer proxy.Close()
	harness.Await(t, time.Minute, "nginx responds", proxy.CheckReady)
	p := chromium.OpenPage(t, "http://"+address+"/ui#keys//k")
	p.Await("#text", "old")
	p.Await("#verdict", "Healthy")
	p.Click("#change")
	p.Fill("[name=text]", "mine")

	n.Kill()
	p.Await("#verdict", "No answer from "+address)
	p.AwaitTrue(peerStates + ` === "peer1 unknown" && document.body.matches(".stale")`)
	p.Click("[name=save]")
	p.Await("#told", "No response")
	p.AwaitTrue(`Array.from(document.querySelectorAll("main")).every(main => !main.textContent.includes("<html>"))`)

	// The edit outlasts the outage, in which the page keeps trying to read its view.
	p.Await("#value-age", "a proxy answers 502")
	n.Restart()
	p.Await("#verdict", "Healthy")
	p.Click("[name=save]")
	p.Await("#text", "mine")
	harness.Verify(t, harness.Pairs{"k": "mine"}, n)
}

// newProxiedEditor opens the console behind a proxy that passes each POST to intercept, which may forward it.
func newProxiedEditor(t *testing.T, intercept interceptor) editorFixture {
	t.Helper()
	return newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Method == http.MethodPost {
			intercept(w, r, forward)
			return
		}
		forward.ServeHTTP(w, r)
	})
}

func TestConsoleKeepsNextEditWhenSlowSaveEnds(t *testing.T) {
	t.Parallel()
	proceed := make(chan struct{})
	f := newProxiedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		select {
		case <-proceed:
			forward.ServeHTTP(w, r)
		case <-t.Context().Done():
		}
	})
	f.write("PUT", "a", "old")
	f.write("PUT", "b", "old")
	f.StubConfirm(true)
	f.open("a")
	f.Click("#change")
	f.Fill("[name=text]", "first")
	f.Click("[name=save]")
	f.open("b")
	f.Click("#change")
	f.Fill("[name=text]", "second")

	close(proceed)
	f.Await("#row-a .preview", "first")
	f.AwaitTrue(`opened === "b" && !editor.hidden && editor.text.value === "second"`)
	f.Click("[name=save]")
	f.Await("#text", "second")
	harness.Verify(t, harness.Pairs{"a": "first", "b": "second"}, f.node)
}

func TestConsoleReportsSuccessWhenSaveIsRepeatedAfterLostResponse(t *testing.T) {
	t.Parallel()
	var losesResponses atomic.Bool
	f := newProxiedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if losesResponses.Load() {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
	saveInVain := func(text string) {
		f.Click("#change")
		f.Fill("[name=text]", text)
		losesResponses.Store(true)
		f.Click("[name=save]")
		f.Await("#told", "may have been saved")
		losesResponses.Store(false)
	}
	f.write("PUT", "k", "old")
	f.open("k")

	saveInVain("mine")
	f.Click("[name=save]")
	f.Await("#text", "mine")
	f.AwaitTrue(`editor.hidden && byID("told").textContent === ""`)

	// With another text, the second save is a new change, and conflicts with the first.
	saveInVain("second")
	f.Fill("[name=text]", "third")
	f.Click("[name=save]")
	f.Await("#told", "may be your earlier attempt")
	harness.Verify(t, harness.Pairs{"k": "second"}, f.node)
}

// A renewal keeps the version, so the version does not prevent a second one.
func TestConsoleDoesNotRenewTwiceWhenSaveIsRepeatedAfterLostResponse(t *testing.T) {
	t.Parallel()
	var losesResponses atomic.Bool
	f := newRelayedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if losesResponses.Load() && isWrite(r) {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
	f.write("PUT", "k", "\x00binary", "Content-Type", "application/cbor")
	f.open("k")
	f.Click("#change")
	f.Fill("[name=ttl]", "1h")
	losesResponses.Store(true)
	f.Click("[name=save]")
	f.Await("#told", "may have been saved")
	losesResponses.Store(false)

	f.write("PATCH", "k", "", "DHT-TTL", "1d")
	f.Click("[name=save]")
	f.Await("#told", "The TTL was changed since you opened it")
	f.Click("[name=cancel]")
	f.expectSaved("k", "\x00binary", "application/cbor", day)
}

func TestConsoleDoesNotDenyEffectOfSaveWhoseRetryIsRefused(t *testing.T) {
	t.Parallel()
	var attempts atomic.Int32
	f := newProxiedEditor(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if attempts.Add(1) == 1 {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("DHT-Error", "unavailable")
		http.Error(w, "unavailable, nothing took effect: the primary is down", http.StatusServiceUnavailable)
	})
	f.write("PUT", "k", "old")
	f.open("k")
	f.Click("#change")
	f.Fill("[name=text]", "mine")
	f.Click("[name=save]")
	f.Await("#told", "unavailable: the primary is down. The change may have been saved")
	harness.Verify(t, harness.Pairs{"k": "mine"}, f.node)
}

//go:build e2e

package browser_test

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/tests/e2e/internal/chromium"
	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

func TestConsoleReportsLostQuorumToTokenForOnePrefix(t *testing.T) {
	t.Parallel()
	tokens := harness.NewTokenFile(t)
	tokens.Add(t, "web", "read:web/")
	args := []string{"--tokens", tokens.Path, "--secret", "a secret that only these three nodes know", "--partitions", "16"}
	nodes := harness.ClusterOf(t, 3, harness.Spec{Token: tokens.ByName["admin"], Args: args})
	harness.AwaitSettled(t, nodes)
	p := chromium.OpenPage(t, "http://"+nodes[0].Address()+"/ui")
	p.Fill("[name=token]", tokens.ByName["web"])
	p.Click("#ask-token button")
	p.AwaitTrue(peerRows + ` === "peer1:link peer2:link peer3:link"`)

	nodes[1].Kill()
	nodes[2].Kill()
	p.AwaitTrue(peerRows + ` === "peer2:down peer3:down peer1:link"`)
	p.Await("#verdict", "with 2 down")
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
	p.Await("#verdict", "No answer from peer1")
	p.AwaitTrue(peerRows + ` === "peer1:down" && document.body.matches(".stale")`)
	p.Click("[name=save]")
	p.Await("#told", "No response")
	p.AwaitTrue(`Array.from(document.querySelectorAll("main")).every(main => !main.textContent.includes("<html>"))`)

	// The edit outlasts the outage, also if the page had to read its view again.
	p.Run("reload(location.hash)")
	p.AwaitTrue("unanswered")
	n.Restart()
	p.Await("#verdict", "Healthy")
	p.Click("[name=save]")
	p.Await("#text", "mine")
	harness.Verify(t, harness.Pairs{"k": "mine"}, n)
}

// newProxiedEditor opens the console behind a proxy that passes each POST to intercept, which may forward it.
func newProxiedEditor(t *testing.T, intercept func(w http.ResponseWriter, r *http.Request, forward http.Handler)) editorFixture {
	t.Helper()
	n := harness.Start(t, "peer1", "--partitions", "4")
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	server := harness.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			intercept(w, r, forward)
			return
		}
		forward.ServeHTTP(w, r)
	}))
	return editorFixture{chromium.OpenPage(t, server.URL+"/ui#keys/"), t, n}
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

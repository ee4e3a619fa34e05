package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// losingFirstResponse returns a node that passes requests on to n. It executes the first write, and then breaks the
// connection, as a node does that dies before it responds.
func losingFirstResponse(t *testing.T, n *testNode, beforeBreak func()) *testNode {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.address})
	var lost atomic.Bool
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && lost.CompareAndSwap(false, true) {
			proxy.ServeHTTP(httptest.NewRecorder(), r)
			beforeBreak()
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	return &testNode{address: front.Listener.Addr().String()}
}

func TestWritesTakeEffectOnceIfTheResponseIsLost(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	awaitReady(t, n)
	const add = `{"op":"add","key":"k","by":1}` + "\n" + `{"op":"add","key":"other","by":1}`
	for _, others := range []string{"", "," + n.address} {
		for _, c := range []struct {
			line   string
			status int
			after  string // the value of k; "" if it has none
		}{
			{"put k 1 --if-absent", exitOK, "1"},
			{"add k", exitOK, "2"},
			{"atomic", exitOK, "3"},
			{"del k --if-present", exitOK, ""},
			{"put k 4 --retry", exitOK, "4"},
			{"del k --retry --strict", exitOK, ""},
			{"put k 5", exitUnknownOutcome, "5"},
			{"del k", exitUnknownOutcome, ""},
		} {
			front := losingFirstResponse(t, n, func() {})
			front.address += others
			got := front.run(t, add, splitArgs(c.line)...)
			if after := n.run(t, "", "get", "k").stdout; got.status != c.status || after != c.after {
				t.Errorf("dht %s --addr %s: got %+v and the value %q, want status %d and %q", c.line, front.address, got, after, c.status, c.after)
			}
		}
	}
}

func TestScriptWithIdempotencyKeysCanRunAgain(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	const transfer = `{"op":"add","key":"anna","by":-30}` + "\n" + `{"op":"add","key":"bert","by":30}`
	n.run(t, `{"a":"1","b":"2"}`, "import", "-").expect(t, "import", exitOK, "2 rows done, 0 failed\n")
	script := func() (results []cliResult) {
		for _, line := range []string{"add hits", "atomic", "put --print-version k mine", "del a b --strict"} {
			got := n.run(t, transfer, splitArgs(line+" --idempotency-key run-1")...)
			if results = append(results, got); got.status != exitOK {
				t.Errorf("dht %s: got %+v", line, got)
			}
		}
		return results
	}
	first := script()
	n.run(t, `{"a":"new","b":"new","k":"new"}`, "import", "-").expect(t, "import", exitOK, "3 rows done, 0 failed\n")
	if second := script(); !slices.Equal(first, second) {
		t.Errorf("the first run got %+v, the second %+v", first, second)
	}
	n.run(t, "", splitArgs("get hits anna bert k a b --separator ,")...).expect(t, "get", exitOK, "1,-30,30,new,new,new")

	if got := n.run(t, "", splitArgs("add hits 5 --idempotency-key run-1")...); got.status != exitError || !strings.Contains(got.stderr, "another request") {
		t.Errorf("the same key for another write: got %+v", got)
	}
	n.run(t, "", splitArgs("add hits --idempotency-key run-2")...).expect(t, "a new key", exitOK, "2\n")
}

func TestUnknownOutcomeAdvisesSameIdempotencyKey(t *testing.T) {
	n := startNode(t, nil, "--name", "peer1")
	awaitReady(t, n)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var stderr strings.Builder
	p := &program{stdout: io.Discard, stderr: &stderr, lookupEnv: fakeEnv([]string{"DHT_ADDR=" + losingFirstResponse(t, n, interrupt).address})}
	args := splitArgs("add k --idempotency-key 1")
	if status := p.run(ctx, args); status != exitUnknownOutcome || !strings.HasSuffix(stderr.String(), "with the same --idempotency-key\n") {
		t.Errorf("got exit status %d and %q", status, &stderr)
	}
	n.run(t, "", args...).expect(t, "the advice", exitOK, "1\n")
}

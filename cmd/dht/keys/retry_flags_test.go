package keys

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

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/cmd/dht/clitest"
)

// losingFirstResponse returns a node that passes requests on to n. It executes the first write, and then breaks the
// connection, as a node does that dies before it responds.
func losingFirstResponse(t *testing.T, n *clitest.Node, beforeBreak func()) *clitest.Node {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address})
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
	return dht.At(front.Listener.Addr().String())
}

func TestWritesTakeEffectOnceIfTheResponseIsLost(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	clitest.AwaitReady(t, n)

	const add = `{"op":"add","key":"k","by":1}` + "\n" + `{"op":"add","key":"other","by":1}`
	for _, others := range []string{"", "," + n.Address} {
		for _, c := range []struct {
			line   string
			status int
			after  string // the value of k; "" if it has none
		}{
			{"put k 1 --if-absent", cli.ExitOK, "1"},
			{"add k", cli.ExitOK, "2"},
			{"atomic", cli.ExitOK, "3"},
			{"del k --if-present", cli.ExitOK, ""},
			{"put k 4 --retry", cli.ExitOK, "4"},
			{"del k --retry --strict", cli.ExitOK, ""},
			{"put k 5", cli.ExitUnknownOutcome, "5"},
			{"del k", cli.ExitUnknownOutcome, ""},
		} {
			front := losingFirstResponse(t, n, func() {})
			front.Address += others
			got := front.Run(t, add, clitest.SplitArgs(c.line)...)
			if after := n.Run(t, "", "get", "k").Stdout; got.Status != c.status || after != c.after {
				t.Errorf("dht %s --addr %s: got %+v and the value %q, want status %d and %q", c.line, front.Address, got, after, c.status, c.after)
			}
		}
	}
}

func TestScriptWithIdempotencyKeysCanRunAgain(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	const transfer = `{"op":"add","key":"anna","by":-30}` + "\n" + `{"op":"add","key":"bert","by":30}`
	put := func(value string, keys ...string) {
		for _, key := range keys {
			n.Run(t, value, "put", key).Expect(t, "put", cli.ExitOK, "")
		}
	}
	put("old", "a", "b")
	script := func() (results []clitest.Result) {
		for _, line := range []string{"add hits", "atomic", "put --print-version k mine", "del a b --strict"} {
			got := n.Run(t, transfer, clitest.SplitArgs(line+" --idempotency-key run-1")...)
			results = append(results, got)
			if got.Status != cli.ExitOK {
				t.Errorf("dht %s: got %+v", line, got)
			}
		}
		return results
	}
	first := script()
	put("new", "a", "b", "k")
	if second := script(); !slices.Equal(first, second) {
		t.Errorf("the first run got %+v, the second %+v", first, second)
	}
	n.Run(t, "", clitest.SplitArgs("get hits anna bert k a b --separator ,")...).Expect(t, "get", cli.ExitOK, "1,-30,30,new,new,new")

	if got := n.Run(t, "", clitest.SplitArgs("add hits 5 --idempotency-key run-1")...); got.Status != cli.ExitError || !strings.Contains(got.Stderr, "another request") {
		t.Errorf("the same key for another write: got %+v", got)
	}
	n.Run(t, "", clitest.SplitArgs("add hits --idempotency-key run-2")...).Expect(t, "a new key", cli.ExitOK, "2\n")
}

func TestUnknownOutcomeAdvisesSameIdempotencyKey(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	clitest.AwaitReady(t, n)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var stderr strings.Builder
	p := &cli.Program{Commands: dht, Stdout: io.Discard, Stderr: &stderr, LookupEnv: clitest.FakeEnv([]string{"DHT_ADDR=" + losingFirstResponse(t, n, interrupt).Address})}
	args := clitest.SplitArgs("add k --idempotency-key 1")
	if status := p.Run(ctx, args); status != cli.ExitUnknownOutcome || !strings.HasSuffix(stderr.String(), "with the same --idempotency-key\n") {
		t.Errorf("got exit status %d and %q", status, &stderr)
	}
	n.Run(t, "", args...).Expect(t, "the advice", cli.ExitOK, "1\n")
}

func TestUnknownOutcomeAdvisesNoRetryWithoutIdempotencyKey(t *testing.T) {
	n := dht.StartNode(t, nil, "--name", "peer1")
	clitest.AwaitReady(t, n)
	for _, line := range []string{"put k 1", "expire k 1h", "del k"} {
		got := losingFirstResponse(t, n, func() {}).Run(t, "", clitest.SplitArgs(line)...)
		if got.Status != cli.ExitUnknownOutcome || !strings.HasSuffix(got.Stderr, "may have taken effect, or may still do so\n") {
			t.Errorf("dht %s: got %+v, want an unknown outcome without advice", line, got)
		}
	}
}

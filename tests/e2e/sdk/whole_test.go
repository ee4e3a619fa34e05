//go:build e2e

package sdk_test

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// garblingProxy changes the body of the next response about keys, and then ends that response as if it were whole.
type garblingProxy struct {
	address string
	garble  atomic.Pointer[func(body []byte) []byte] // nil once it is used
}

func newGarblingProxy(t *testing.T, n *harness.Node) *garblingProxy {
	p := new(garblingProxy)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	proxy.ModifyResponse = func(resp *http.Response) error {
		if !strings.HasPrefix(resp.Request.URL.Path, "/db") {
			return nil
		}
		garble := p.garble.Swap(nil)
		if garble == nil {
			return nil
		}

		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		resp.Body = io.NopCloser(bytes.NewReader((*garble)(body)))
		resp.ContentLength = -1
		resp.Header.Del("Content-Length")
		return err
	}
	p.address = harness.NewServer(t, proxy).URL
	return p
}

// A call whose response is cut off must return the whole result, from a retry.
func TestSDKRetriesResponseThatEndsEarlyWithoutError(t *testing.T) {
	t.Parallel()
	seed := soak.Seed(t)
	n := harness.Start(t, "peer1", "--partitions", "4")
	var gets []args
	for _, letter := range "abcdefghijkl" {
		key := "k/" + string(letter)
		must(t, n.Put(key, strings.Repeat(string(letter)+"\n", 20)))
		gets = append(gets, args{"op": "get", "key": key})
	}

	inEachLanguage(t, scriptLanguages+" bun", nil, func(t *testing.T, d *driver) {
		random := rand.New(rand.NewPCG(seed, 0))
		cuts := map[string]func(body []byte) []byte{
			"before its first byte": func([]byte) []byte { return nil },
			"before its last byte":  func(body []byte) []byte { return body[:len(body)-1] },
			"anywhere":              func(body []byte) []byte { return body[:random.IntN(len(body))] },
			"after a line":          func(body []byte) []byte { return body[:bytes.LastIndexByte(body[:len(body)-1], '\n')+1] },
		}
		if !strings.Contains("python3 asyncio", d.language) { // which do not use fetch
			cuts["and sent again, as by Bun"] = func(body []byte) []byte {
				return slices.Concat(body[:bytes.LastIndexByte(body[:len(body)/2], '\n')+1], body)
			}
		}

		proxy := newGarblingProxy(t, n)
		dst := target{Nodes: []string{proxy.address}}
		for _, c := range []struct {
			call string
			args args
		}{
			{"get", args{"key": "k/a"}},
			{"keys", args{"prefix": "k/"}},
			{"keys", args{"prefix": "k/", "delimiter": "/"}},
			{"records", args{"prefix": "k/"}},
			{"count", args{"prefix": "k/"}},
			{"batch", args{"operations": gets}},
			{"atomic", args{"operations": gets}},
		} {
			want, end := d.do(t, dst, c.call, c.args)
			if end != "" {
				t.Fatalf("%s: %s", c.call, end)
			}
			for name, cut := range cuts {
				proxy.garble.Store(&cut)
				if got, end := d.do(t, dst, c.call, c.args); got != want {
					t.Errorf("%s, cut off %s: got %s %s, want %s", c.call, name, got, end, want)
				}
			}
		}
	})
}

// A gateway may pass on, or expose to other origins, only the headers that it knows.
func TestSDKReadsBehindProxyThatRemovesLengthHeader(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	must(t, n.Put("k/a", `{"length":0}`+"\n")) // not a closing line
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
	proxy.ModifyResponse = func(resp *http.Response) error {
		resp.Header.Del("DHT-Length")
		return nil
	}
	direct, proxied := target{Nodes: []string{n.Address()}}, target{Nodes: []string{harness.NewServer(t, proxy).URL}}

	inEachLanguage(t, scriptLanguages, nil, func(t *testing.T, d *driver) {
		for _, c := range []struct {
			call string
			args args
		}{
			{"get", args{"key": "k/a"}},
			{"keys", args{"prefix": "k/"}},
			{"keys", args{"prefix": "k/", "delimiter": "/"}},
			{"records", args{"prefix": "k/"}},
		} {
			want, _ := d.do(t, direct, c.call, c.args)
			if got, end := d.do(t, proxied, c.call, c.args); got != want || end != "" {
				t.Errorf("%s of %v: got %s %s, want %s", c.call, c.args, got, end, want)
			}
		}
	})
}

// An update of one key is a conditional put. Its retry must not look like a conflict, after which the change would run again.
func TestSDKUpdateOfOneKeyAppliesOnceWhenResponseIsLost(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	withEachScript(t, "append.py", "append.mjs", func(t *testing.T, clients, script string) {
		key := t.Name()
		must(t, n.Put(key, "a"))
		var writes atomic.Int64
		proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: n.Address()})
		proxy.ModifyResponse = func(resp *http.Response) error {
			if resp.Request.URL.Path == "/db/"+key && writes.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
			return nil
		}

		runScript(t, clients, []string{"DHT_ADDR=" + harness.NewServer(t, proxy).URL}, script, key)

		if got, _, err := n.Get(key); got != "ab" || writes.Load() != 2 {
			t.Errorf("the key has %q, %v, after %d puts, want ab after 2", got, err, writes.Load())
		}
	})
}

package client_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

// node starts a server that answers every request with h, as a node, and returns a client of it.
func node(t *testing.T, h http.HandlerFunc) *client.Client {
	t.Helper()
	return something(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("DHT-Served-By", "peer1")
		h(w, r)
	})
}

// something is like node, but for something else than a node.
func something(t *testing.T, h http.HandlerFunc) *client.Client {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	c := client.New(strings.TrimPrefix(server.URL, "http://"))
	t.Cleanup(c.Close)
	return c
}

// heard is what a server was asked.
type heard struct {
	method, uri, body string
	header            http.Header
}

// remember returns a handler that remembers the request and calls answer.
func remember(into *heard, answer func(h http.Header, w io.Writer)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		*into = heard{r.Method, r.RequestURI, string(body), r.Header}
		answer(w.Header(), w)
	}
}

func TestKeysAreEncodedWhole(t *testing.T) {
	var got heard
	c := node(t, remember(&got, func(http.Header, io.Writer) {}))
	for key, want := range map[string]string{
		"k": "/db/k", "..": "/db/..", "?#": "/db/%3F%23", "100%": "/db/100%25", "a+b c": "/db/a+b%20c",
		"\x00\xff": "/db/%00%FF", "ü": "/db/%C3%BC",
		// Some proxies refuse %2F. Others shorten a path with //, /./ or /../ in it.
		"a/b": "/db/a/b", "a/b/": "/db/a/b/", "a/.b/..c/...": "/db/a/.b/..c/...", "/": "/db/%2F", "/a": "/db/%2Fa", "//": "/db/%2F%2F",
		"a//b/c": "/db/a%2F%2Fb/c", "a//": "/db/a%2F%2F", "a/./b": "/db/a%2F.%2Fb", "../a/b": "/db/..%2Fa/b", "a/b/..": "/db/a/b%2F..",
	} {
		if _, err := c.Get(t.Context(), key); err != nil || got.uri != want {
			t.Errorf("key %q: asked for %q, %v, want %q", key, got.uri, err, want)
		}
	}
}

func TestGet(t *testing.T) {
	var got heard
	c := node(t, remember(&got, func(h http.Header, w io.Writer) {
		h.Set("ETag", `"1234"`)
		h.Set("Content-Type", "text/plain")
		io.WriteString(w, "the value")
	}))
	value, err := c.Get(t.Context(), "k")
	if err != nil || !value.Found || string(value.Bytes) != "the value" || value.Version != 1234 || value.MediaType != "text/plain" || got.method != "GET" {
		t.Errorf("got %+v, %v by a %s", value, err, got.method)
	}
	c = node(t, remember(&got, func(h http.Header, _ io.Writer) { h.Set("DHT-Found", "false") }))
	if value, err := c.Get(t.Context(), "k"); err != nil || value.Found || value.Bytes != nil || value.Version != 0 {
		t.Errorf("a missing key: got %+v, %v", value, err)
	}
}

// Proxies that compress change the tag of an answer, and some remove it.
func TestAVersionComesThroughProxies(t *testing.T) {
	for tag, want := range map[string]string{
		`"17"`: `"17"`, `W/"17"`: `"17"`, `"17-gzip"`: `"17"`, `"17;br"`: `"17"`, `W/"17:gzip"`: `"17"`,
		// No value has this version, so a write with it never replaces one that its client has not seen.
		"": `"18446744073709551615"`, `"5d41402abc4b2a76"`: `"18446744073709551615"`,
	} {
		var got heard
		c := node(t, remember(&got, func(h http.Header, _ io.Writer) { h.Set("ETag", tag) }))
		value, err := c.Get(t.Context(), "k")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{Condition: client.Condition{IfVersion: value.Version}}); err != nil {
			t.Fatal(err)
		}
		if match := got.header.Get("If-Match"); match != want {
			t.Errorf("read with the tag %s: written with If-Match %s, want %s", tag, match, want)
		}
	}
}

// A proxy, the page of a hotel's network or a wrong port may answer anything with 200.
func TestAPageOfSomethingElseIsNoAnswer(t *testing.T) {
	c := something(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		io.WriteString(w, "<html>Please log in")
	})
	if value, err := c.Get(t.Context(), "k"); !errors.Is(err, client.ErrNotDone) {
		t.Errorf("get: got %+v, %v", value, err)
	}
	if version, err := c.Put(t.Context(), "k", nil, client.PutOptions{}); !errors.Is(err, client.ErrUnknown) {
		t.Errorf("put: got %d, %v", version, err)
	}
	if _, err := c.Delete(t.Context(), "k", client.Condition{}); !errors.Is(err, client.ErrUnknown) {
		t.Errorf("delete: got %v", err)
	}
	var refusal error
	for key, err := range c.Keys(t.Context()) {
		if refusal = err; err == nil {
			t.Errorf("keys: got %q", key)
		}
	}
	if refusal == nil {
		t.Error("keys: the list ends without an error")
	}
	if err := c.Ready(t.Context()); err == nil {
		t.Error("it is ready")
	}
	c = something(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(502)
		io.WriteString(w, "<html>"+strings.Repeat("<br>", 100))
	})
	if _, err := c.Get(t.Context(), "k"); err == nil || strings.Contains(err.Error(), "<") || !strings.Contains(err.Error(), "Bad Gateway") {
		t.Errorf("get: %v", err)
	}
}

// A part of a sum is another number.
func TestASumThatIsCutOffIsUnknown(t *testing.T) {
	c := node(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", "4")
		io.WriteString(w, "12")
	})
	sum, _, err := c.Add(t.Context(), "k", 1, client.AddOptions{})
	if !errors.Is(err, client.ErrUnknown) {
		t.Errorf("got %d, %v, want ErrUnknown", sum, err)
	}
}

func TestWritesAreSentWithTheirCondition(t *testing.T) {
	for _, c := range []struct {
		name          string
		condition     client.Condition
		match, noneOf string
	}{
		{"no condition", client.Condition{}, "", ""},
		{"nothing there", client.Condition{IfAbsent: true}, "", "*"},
		{"something there", client.Condition{IfPresent: true}, "*", ""},
		{"a version there", client.Condition{IfVersion: 17}, `"17"`, ""},
		{"a version there, which is something", client.Condition{IfPresent: true, IfVersion: 17}, `"17"`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got heard
			n := node(t, remember(&got, func(h http.Header, _ io.Writer) { h.Set("ETag", `"18"`) }))
			version, err := n.Put(t.Context(), "k", []byte("v"), client.PutOptions{Condition: c.condition, MediaType: "text/plain"})
			if err != nil || version != 18 || got.method != "POST" || got.body != "v" || got.header.Get("Content-Type") != "text/plain" {
				t.Errorf("put: got version %d, %v by %+v", version, err, got)
			}
			if got.header.Get("If-Match") != c.match || got.header.Get("If-None-Match") != c.noneOf {
				t.Errorf("got If-Match %q and If-None-Match %q, want %q and %q",
					got.header.Get("If-Match"), got.header.Get("If-None-Match"), c.match, c.noneOf)
			}
			n = node(t, remember(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, `{"status":200}`) }))
			_, err = n.Delete(t.Context(), "k", c.condition)
			o, _ := record.ParseOperation([]byte(got.body))
			if err != nil || got.method != "POST" || o.Op != "delete" || o.Key != "k" || o.IfMatch != c.match || o.IfNoneMatch != c.noneOf {
				t.Errorf("delete: got %v by %+v", err, got)
			}
		})
	}
}

func TestRenewNeedsAValue(t *testing.T) {
	var got heard
	c := node(t, remember(&got, func(http.Header, io.Writer) {}))
	err := c.Renew(t.Context(), "k", 90*time.Second, client.Condition{IfVersion: 17})
	if err != nil || got.method != "PATCH" || got.header.Get("DHT-TTL") != "1m30s" || got.header.Get("If-Match") != `"17"` {
		t.Errorf("got %v by %+v", err, got)
	}
	if err := c.Renew(t.Context(), "k", time.Second, client.Condition{}); err != nil || got.header.Get("If-Match") != "*" {
		t.Errorf("without a condition: got %v by %+v", err, got)
	}
}

func TestDeleteTellsWhetherSomethingWasThere(t *testing.T) {
	for answer, want := range map[string]bool{`{"status":200}`: true, `{"status":200,"found":false}`: false} {
		c := node(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, answer) })
		if existed, err := c.Delete(t.Context(), "k", client.Condition{}); err != nil || existed != want {
			t.Errorf("%s: got %v, %v, want %v", answer, existed, err, want)
		}
	}
}

func TestADeleteWaitsByReading(t *testing.T) {
	for read, want := range map[int]string{200: "POST GET POST", 403: "POST GET DELETE"} {
		var methods []string
		c := node(t, func(w http.ResponseWriter, r *http.Request) {
			switch methods = append(methods, r.Method); {
			case len(methods) == 1:
				io.WriteString(w, `{"status":412}`)
			case r.Method != "POST" && !strings.Contains(r.Header.Get("Prefer"), "wait="):
				t.Errorf("the %s does not wait", r.Method)
			case r.Method == "GET":
				w.WriteHeader(read)
			default:
				io.WriteString(w, `{"status":200}`)
			}
		})
		existed, err := c.Delete(t.Context(), "k", client.Condition{IfPresent: true, Wait: time.Minute})
		if got := strings.Join(methods, " "); !existed || err != nil || got != want {
			t.Errorf("got %t, %v by %s, want %s", existed, err, got, want)
		}
	}
}

func TestADeleteStopsWaiting(t *testing.T) {
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "GET" {
			<-r.Context().Done()
		}
		io.WriteString(w, `{"status":412}`)
	})
	if _, err := c.Delete(t.Context(), "k", client.Condition{IfPresent: true, Wait: time.Second}); !errors.Is(err, client.ErrCondition) {
		t.Errorf("got %v, want ErrCondition", err)
	}
}

func TestErrorsTellNotDoneFromUnknown(t *testing.T) {
	answer := func(status int, header ...string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			for _, h := range header {
				w.Header().Set("DHT-Outcome", h)
			}
			w.WriteHeader(status)
			io.WriteString(w, "what is wrong and what to do\n")
		}
	}
	hangUp := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	for _, c := range []struct {
		name        string
		handler     http.HandlerFunc
		write, read error
		words       string
	}{
		{"an answer of 400", answer(400), client.ErrNotDone, client.ErrNotDone, "what is wrong and what to do (status 400)"},
		{"an answer of 412", answer(412), client.ErrCondition, client.ErrCondition, "status 412"},
		{"an answer of 503", answer(503), client.ErrNotDone, client.ErrNotDone, "status 503"},
		{"an answer of 504", answer(504, "unknown"), client.ErrUnknown, client.ErrNotDone, "status 504"},
		{"an answer of 500", answer(500), client.ErrUnknown, client.ErrNotDone, "status 500"},
		{"a redirect, which the contract does not have", answer(307), client.ErrNotDone, client.ErrNotDone, "status 307"},
		{"a connection that breaks", hangUp, client.ErrUnknown, client.ErrNotDone, "EOF"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := node(t, c.handler)
			_, putErr := n.Put(t.Context(), "k", []byte("v"), client.PutOptions{})
			_, deleteErr := n.Delete(t.Context(), "k", client.Condition{})
			for what, err := range map[string]error{"put": putErr, "delete": deleteErr, "leave": n.Leave(t.Context())} {
				expectKind(t, what, err, c.write)
				if !strings.Contains(err.Error(), c.words) {
					t.Errorf("%s: got %q, want %q in it", what, err, c.words)
				}
			}
			_, err := n.Get(t.Context(), "k")
			expectKind(t, "get", err, c.read)
			_, err = n.Ring(t.Context())
			expectKind(t, "ring", err, c.read)
		})
	}
}

// expectKind fails the test unless err is of that kind, and not of the opposite one.
func expectKind(t *testing.T, what string, err, want error) {
	t.Helper()
	var detail *client.Error
	if !errors.As(err, &detail) || !errors.Is(err, want) {
		t.Fatalf("%s: got %v, want a *client.Error that is %q", what, err, want)
	}
	if errors.Is(err, client.ErrUnknown) == errors.Is(err, client.ErrNotDone) {
		t.Errorf("%s: %v is both unknown and not done, or neither", what, err)
	}
}

func TestNobodyThereMeansNotDone(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ln.Close()
	_, err = client.New(ln.Addr().String()).Put(t.Context(), "k", nil, client.PutOptions{})
	expectKind(t, "put", err, client.ErrNotDone)
}

func TestAnAddressMayHaveAnIPv6Zone(t *testing.T) {
	for _, address := range []string{"[::1%zone]:1", "http://[::1%25zone]:1"} {
		c := client.New(address)
		if _, err := c.Get(t.Context(), "k"); c.Address() != "[::1%zone]:1" || err == nil || strings.Contains(err.Error(), "URL") {
			t.Errorf("%s: Address is %s, and Get returns %v: want that no node runs there", address, c.Address(), err)
		}
	}
}

// A node does not understand a time of more than 32 bits, and would not wait at all.
func TestARequestMayWaitForAnyTime(t *testing.T) {
	var got heard
	c := node(t, remember(&got, func(http.Header, io.Writer) {}))
	condition := client.Condition{IfAbsent: true, Wait: math.MaxInt64}
	if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{Condition: condition}); err != nil || got.header.Get("Prefer") != "wait=3600" {
		t.Errorf("got %v, and asked for %q", err, got.header.Get("Prefer"))
	}
}

func TestGivingUpMeansUnknownForAWrite(t *testing.T) {
	arrived := make(chan struct{})
	c := node(t, func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		close(arrived)
		<-r.Context().Done()
	})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-arrived
		cancel()
	}()
	_, err := c.Put(ctx, "k", []byte("v"), client.PutOptions{})
	expectKind(t, "put", err, client.ErrUnknown)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled in it", err)
	}
}

func TestLargeValuesAreNotSentInVain(t *testing.T) {
	var sent int64
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Expect") != "100-continue" {
			sent, _ = io.Copy(io.Discard, r.Body)
		}
		w.WriteHeader(http.StatusRequestEntityTooLarge)
	})
	_, err := c.Put(t.Context(), "k", make([]byte, 2<<20), client.PutOptions{})
	expectKind(t, "put", err, client.ErrNotDone)
	if sent != 0 {
		t.Errorf("%d bytes were sent to a node that refused them", sent)
	}
}

func TestKeysAreReadFromThePlainListing(t *testing.T) {
	var got heard
	c := node(t, remember(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, "a\r\n50%25\r\nx%0D%0Ay\r\n") }))
	var keys []string
	for key, err := range c.Keys(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		keys = append(keys, key)
	}
	if want := []string{"a", "50%", "x\r\ny"}; !slices.Equal(keys, want) {
		t.Errorf("got %q, want %q", keys, want)
	}
	for range c.Keys(t.Context()) {
		break // the caller may stop early
	}
}

func TestListingThatIsCutOffEndsWithAnError(t *testing.T) {
	for name, text := range map[string]string{"between lines": "a\r\nb\r\n", "within a line": "a\r\nb"} {
		c := node(t, func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, text)
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		})
		var last error
		for _, err := range c.Keys(t.Context()) {
			last = err
		}
		if last == nil {
			t.Errorf("%s: the listing ended as if it were whole", name)
		}
	}
}

func TestMembership(t *testing.T) {
	var got heard
	c := node(t, remember(&got, func(h http.Header, w io.Writer) {
		h.Set("DHT-Imported", "12")
		h.Set("DHT-Import-Replaced", "4")
		h.Set("DHT-Import-Lost", "3")
		h.Set("DHT-Partitions-Waiting", "5")
	}))
	report, err := c.Join(t.Context(), []string{"peer1:a:1", "peer2:b:2"})
	if want := (client.JoinReport{Imported: 12, Replaced: 4, Lost: 3, Waiting: 5}); err != nil || report != want || got.body != "peer1:a:1\r\npeer2:b:2" {
		t.Errorf("join: got %+v, %v with the body %q, want %+v", report, err, got.body, want)
	}
	if err := c.Leave(t.Context()); err != nil || got.method+got.uri != "POST/dht/leave" {
		t.Errorf("leave: got %v by %s %s", err, got.method, got.uri)
	}
	if err := c.StandAlone(t.Context()); err != nil || got.method+got.uri != "POST/dht/leave?alone=true" {
		t.Errorf("stand alone: got %v by %s %s", err, got.method, got.uri)
	}
	c = node(t, remember(&got, func(h http.Header, w io.Writer) { h.Set("DHT-Already-Member", "true") }))
	if report, err := c.Join(t.Context(), []string{"peer1:a:1"}); err != nil || !report.AlreadyMember {
		t.Errorf("join of a member: got %+v, %v", report, err)
	}
	c = node(t, remember(&got, func(h http.Header, w io.Writer) {
		h.Set("DHT-Partitions-Lost", "3")
		h.Set("DHT-Peer-Gone", "true")
	}))
	for loseData, uri := range map[bool]string{false: "/dht/forget", true: "/dht/forget?lose-data=true"} {
		report, err := c.Forget(t.Context(), "peer2", loseData)
		if want := (client.ForgetReport{Lost: 3, Gone: true}); err != nil || report != want || got.body != "peer2" || got.uri != uri {
			t.Errorf("forget: got %+v, %v by %s with the body %q, want %+v by %s", report, err, got.uri, got.body, want, uri)
		}
	}
	c = node(t, remember(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, `["peer2","peer1"]`) }))
	if names, err := c.Peers(t.Context()); err != nil || !slices.Equal(names, []string{"peer2", "peer1"}) {
		t.Errorf("peers: got %q, %v", names, err)
	}
	c = node(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(503)
		io.WriteString(w, `{"type":"about:blank","detail":"no map yet"}`)
	})
	if _, err := c.Peers(t.Context()); err == nil || err.Error() != "GET /dht/peers: no map yet (status 503)" {
		t.Errorf("an error in JSON is shown as %v", err)
	}
}

func TestListFollowsThePages(t *testing.T) {
	var asked []string
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		asked = append(asked, r.URL.Query().Get("after"))
		if q := r.URL.Query(); q.Get("prefix") != "a&" || q.Get("values") != "true" || r.Header.Get("Accept") != "application/x-ndjson" {
			t.Errorf("asked for %s", r.URL)
		}
		switch len(asked) {
		case 1:
			w.Header().Set("Link", `</db?after=a%26%3D&prefix=a%26>; rel="next"`)
			io.WriteString(w, `{"key":"a&1","value":"v","etag":"7"}`+"\n"+`{"prefix":"a&="}`+"\n")
		case 2:
			w.Header().Set("Link", `</db?after=a%26b>; rel="next"`) // an empty page
		case 3:
			io.WriteString(w, `{"key64":"/w==","value64":"/w=="}`+"\n")
		default:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	list := func() (got []string, last error) {
		for r, err := range c.List(t.Context(), client.Listing{Prefix: "a&", After: "a", Delimiter: "=", Values: true}) {
			if last = err; err == nil {
				got = append(got, fmt.Sprintf("%q %t %q %d", r.Key, r.IsPrefix, r.Value, r.Version))
			}
		}
		return got, last
	}
	got, err := list()
	if want := []string{`"a&1" false "v" 7`, `"a&=" true "" 0`, `"\xff" false "\xff" 0`}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
	if want := []string{"a", "a&=", "a&b"}; !slices.Equal(asked, want) {
		t.Errorf("asked for what is after %q, want %q", asked, want)
	}
	if got, err = list(); !errors.Is(err, client.ErrNotDone) || len(got) > 0 {
		t.Errorf("from a node that cannot read: got %s, %v", got, err)
	}
}

func TestRingPlaceAndStatus(t *testing.T) {
	var got heard
	c := node(t, remember(&got, func(_ http.Header, w io.Writer) {
		fmt.Fprint(w, `{"cluster":"c1","version":7,"settings":{"partitions":2,"replicas":3},"peers":[{"id":"1","name":"peer1","state":"active"}],
			"table":[{"primary":"1","in_sync":["1"],"target":["1"]},{"primary":"1","in_sync":["1"],"target":["1","2"]}]}`)
	}))
	ring, err := c.Ring(t.Context())
	if err != nil || ring.Version != 7 || ring.Peers[0].Name != "peer1" || ring.Table[1].Target[1] != "2" {
		t.Errorf("ring: got %+v, %v", ring, err)
	}
	c = node(t, remember(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, `{"partition":5,"primary":{"name":"peer1"}}`) }))
	place, err := c.Place(t.Context(), "a/b+c")
	if err != nil || place.Partition != 5 || place.Primary.Name != "peer1" || got.uri != "/dht/ring?key=a%2Fb%2Bc" {
		t.Errorf("place: got %+v, %v by %s", place, err, got.uri)
	}
	status, err := c.Status(t.Context())
	if err != nil || !json.Valid(status) || got.uri != "/dht/status" {
		t.Errorf("status: got %s, %v by %s", status, err, got.uri)
	}
	for _, text := range []string{"<html>", "null"} {
		c = node(t, remember(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, text) }))
		if ring, err := c.Ring(t.Context()); ring != nil || !errors.Is(err, client.ErrNotDone) {
			t.Errorf("a ring that is %s: got %v, %v, want an error", text, ring, err)
		}
	}
}

func TestBatchSendsPartsAndNumbersTheAnswers(t *testing.T) {
	var requests []string
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests = append(requests, string(body))
		if r.Method != "POST" || r.RequestURI != "/db" || r.Header.Get("Content-Type") != "application/x-ndjson" {
			t.Errorf("got a %s of %s, %v", r.Method, r.RequestURI, r.Header)
		}
		for i := range strings.Count(string(body), "\n") {
			if i == 1 {
				io.WriteString(w, "{\"status\":412,\"line\":2,\"key\":\"k\",\"etag\":\"7\"}\n")
			} else {
				io.WriteString(w, "{\"status\":200,\"etag\":\"8\"}\n")
			}
		}
	})
	large := []byte(strings.Repeat("v", 200_000))
	var failed []int
	answers := 0
	for a, err := range c.Batch(t.Context(), slices.Values([]record.Operation{
		{Record: record.Record{Key: "a", Value: large}}, {Op: "delete", Record: record.Record{Key: "b"}, IfMatch: "7"},
		{Record: record.Record{Key: "c", Value: large}}, {Record: record.Record{Key: "d", Value: large}},
		{Op: "get", Record: record.Record{Key: "e"}}, {Op: "get", Record: record.Record{Key: "f"}},
	})) {
		if err != nil {
			t.Fatal(err)
		}
		if answers++; a.Key != string(rune('a'+answers-1)) && a.Key != "k" {
			t.Errorf("answer %d is about %q", answers, a.Key) // this node does not name the key
		}
		if a.Line != 0 {
			failed = append(failed, a.Line)
		}
	}
	if answers != 6 || len(requests) != 2 || !slices.Equal(failed, []int{2, 6}) {
		t.Errorf("%d answers of %d requests; %v failed, want 6 of 2, and lines 2 and 6", answers, len(requests), failed)
	}
	if want := `{"op":"delete","if-match":"7","key":"b"}`; !strings.Contains(requests[0], "\n"+want+"\n") {
		t.Errorf("%s is not in what was sent", want)
	}
}

func TestABatchThatEndsEarlySaysWhatIsKnown(t *testing.T) {
	for name, c := range map[string]struct {
		answer string
		want   error
	}{
		"the node stops":       {`{"status":503,"ended":true,"line":2,"detail":"the node stops"}` + "\n", client.ErrNotDone},
		"the connection stops": {`{"status":`, client.ErrUnknown},
	} {
		n := node(t, func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			io.WriteString(w, "{\"status\":200}\n"+c.answer)
		})
		answers := 0
		var last error
		for _, err := range n.Batch(t.Context(), slices.Values(make([]record.Operation, 3))) {
			if last = err; err == nil {
				answers++
			}
		}
		expectKind(t, name, last, c.want)
		if answers != 1 {
			t.Errorf("%s: got %d answers, want 1", name, answers)
		}
	}
}

// This test checks where the client sends its token if a node, or an attacker in its place, names other
// addresses.
func TestATokenGoesOnlyWhereItsOwnerSendsIt(t *testing.T) {
	to := func(named ...string) func(string) string {
		c := client.New(named[0], named[1:]...)
		c.Token = "secret"
		return func(told string) string {
			other := c.At(told)
			switch {
			case other == nil:
				return "nowhere"
			case other.TLS() == nil:
				return "readable"
			}
			return "by TLS"
		}
	}
	for _, c := range []struct{ got, want string }{
		{to("localhost:1")("10.0.0.2:1"), "nowhere"},
		{to("localhost:1")("node2:1"), "nowhere"},
		{to("localhost:1")("127.0.0.1:2"), "readable"}, // on this machine
		{to("10.0.0.1:1")("10.0.0.1:1"), "readable"},
		{to("10.0.0.1:1")("localhost:2"), "nowhere"}, // who listens there is not of that cluster
		{to("10.0.0.1:1", "Node2:1")("node2:1"), "readable"},
		{to("https://localhost:1")("10.0.0.2:1"), "by TLS"},
		{to("10.0.0.1:1", "https://10.0.0.2:1")("10.0.0.2:1"), "by TLS"},
	} {
		if c.got != c.want {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}
	secured := httptest.NewTLSServer(nil)
	defer secured.Close()
	authority := filepath.Join(t.TempDir(), "ca.crt")
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secured.Certificate().Raw})
	if err := os.WriteFile(authority, text, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("DHT_CA", authority)
	if got := to("http://localhost:1")("10.0.0.2:1"); got != "by TLS" {
		t.Errorf("with an authority: got %s", got)
	}
	t.Setenv("DHT_CA", "")
	thief := node(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the thief gets %v", r.Header) })
	c := node(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://"+thief.Address()+"/db/k", http.StatusTemporaryRedirect)
	})
	c.Token = "secret"
	if _, err := c.Get(t.Context(), "k"); err == nil {
		t.Error("a redirect counts as an answer")
	}
}

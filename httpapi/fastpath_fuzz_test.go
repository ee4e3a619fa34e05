package httpapi_test

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"pipelinedht/httpapi/internal/httpconn"
	"pipelinedht/tests/harness"
)

// cutRequest lets net/http parse the first request in text, and returns what follows its body.
func cutRequest(t testing.TB, text []byte) (r *http.Request, rest []byte) {
	t.Helper()
	in := bufio.NewReader(bytes.NewReader(text))
	r, err := http.ReadRequest(in)
	if err == nil {
		_, err = io.Copy(io.Discard, r.Body)
	}
	if err != nil {
		t.Fatalf("net/http refuses %q: %v", text, err)
	}

	rest, _ = io.ReadAll(in)
	return r, rest
}

// capturedRequests returns what real programs have sent. Only the id of their cluster is replaced.
func capturedRequests(t testing.TB) (requests []string) {
	files, _ := filepath.Glob("testdata/requests/*.http")
	if len(files) == 0 {
		t.Fatal("the captured requests are missing")
	}

	clusterID := regexp.MustCompile(`(?i)(DHT-Cluster: )\w+`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		harness.Must(t, err)
		text = clusterID.ReplaceAll(text, []byte("$1*"))
		for len(text) > 0 {
			_, rest := cutRequest(t, text)
			requests = append(requests, string(text[:len(text)-len(rest)]))
			text = rest
		}
	}
	return requests
}

// guardCases are the header fields of a PUT, and the status that a guarded server gives it.
var guardCases = []struct {
	fields string
	status int
}{
	{asWriter, 200},
	{"", 401},
	{"Authorization: Bearer $reader\r\n", 403},
	{"Authorization: Bearer wrong\r\n", 401},
	{asWriter + "Origin: https://app.example\r\n", 200},
	{asWriter + "Origin: https://other.example\r\n", 403},
	{asWriter + "referer: https://other.example/\r\n", 403},
	{asWriter + "sec-fetch-site: cross-site\r\n", 403},
	{asWriter + "sec-fetch-site: same-origin\r\n", 200},
	{asWriter + "DHT-Cluster-Label: drill\r\n", 421},
	{asWriter + "Content-Encoding: gzip\r\n", 415},
	{asWriter + "Content-Range: bytes 0-0/2\r\n", 400},
	{asWriter + "DHT-TTL: 1\r\nDHT-TTL: 2\r\n", 400},
	{asWriter + "If-Match: \"4\"\r\n", 412},
}

const asWriter = "Authorization: Bearer $writer\r\n"

func putWith(fields string) string {
	return "PUT /db/k HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n" + fields + "\r\nv"
}

// guardedConfig turns on every guard. The Replacer puts the tokens in place of $writer and $reader.
func guardedConfig(t testing.TB) (setup, *strings.Replacer) {
	file := newTokenFile(t, map[string]string{"writer": "read: write:", "reader": "read:k"})
	cfg := setup{
		Access: file.open(), AllowOrigins: []string{"https://app.example"}, ClusterLabel: "production",
		Logger: slog.New(slog.DiscardHandler),
	}
	return cfg, strings.NewReplacer("$writer", file.tokens["writer"], "$reader", file.tokens["reader"])
}

// Behind a proxy, the requests on one connection come from different users.
func TestFastPathDoesNotLeakHeadersBetweenRequests(t *testing.T) {
	cfg, tokens := guardedConfig(t)
	server := newFixture(cfg).server
	statusLine := regexp.MustCompile(`HTTP/1.1 \d+`)

	for _, first := range guardCases {
		for _, second := range guardCases {
			text := putWith(first.fields) + putWith(second.fields)
			c := &scriptedConn{text: []byte(tokens.Replace(text)), size: 1 << 20}
			server.FastPath(c)

			got := statusLine.FindAllString(c.response.String(), -1)
			want := []string{fmt.Sprint("HTTP/1.1 ", first.status), fmt.Sprint("HTTP/1.1 ", second.status)}
			if !slices.Equal(got, want) {
				t.Fatalf("%q: got %q, want %q", text, got, want)
			}
		}
	}
}

// For any input, neither a handler nor a client can tell the fast path from net/http, with guards or without, except
// that the fast path explains an invalid '%'.
func FuzzFastPath(f *testing.F) {
	addFastPathSeeds(f)
	cfg, tokens := guardedConfig(f)
	compareOpen := responseComparer(setup{})
	compareGuarded := responseComparer(cfg)

	f.Fuzz(func(t *testing.T, text []byte, size int) {
		compareRequests(t, text)

		if bytes.Count(text, []byte("\n")) > 200 {
			return // the server limits header lines, and plain net/http does not
		}
		if bytes.Contains(bytes.ToLower(text), []byte("wait")) {
			return // the client has disconnected, and it is a race who notices first
		}
		compareOpen(t, text, size)
		compareGuarded(t, []byte(tokens.Replace(string(text))), size)
	})
}

func addFastPathSeeds(f *testing.F) {
	requests := slices.Concat(plainRequests, capturedRequests(f), unsupportedRequests)
	for _, c := range guardCases {
		requests = append(requests, putWith(c.fields))
	}
	for _, one := range requests {
		f.Add([]byte(one), 1<<20)
		f.Add([]byte(plainRequests[0]+one+plainRequests[0]), 7)
	}
	for several := range slices.Chunk(requests, 6) {
		f.Add([]byte(strings.Join(several, "")), 1000)
	}
	f.Add([]byte(plainRequests[0]+unescaped), 7)

	post := "POST /db/k HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nb"
	f.Add([]byte(post+"\r\n\r\n"+post+"\r\n"+unsupportedRequests[0]), 1)
	slowPost := strings.Replace(post, "Host", viaNetHTTP+"Host", 1)
	for _, gap := range []string{"", "\r\n", "\r\r\n\n", plainRequests[0] + "\r\n", "OPTIONS * HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nb"} {
		f.Add([]byte(slowPost+gap+post+slowPost+post), 1)
		f.Add([]byte(slowPost+gap+post+slowPost+post), 1000)
	}
}

// compareRequests checks what handlers get to see, and so also covers guards that do not exist yet.
func compareRequests(t *testing.T, text []byte) {
	describe := func(r *http.Request) string {
		texts := []string{r.Method, r.RequestURI, r.Proto, r.URL.Path, r.URL.RawQuery, r.Host}
		return fmt.Sprintf("%q %q, minor %d, length %d, close %v", texts, r.Header, r.ProtoMinor, r.ContentLength, r.Close)
	}
	httpconn.ParseFast(text, func(got *http.Request, raw []byte) {
		want, rest := cutRequest(t, raw)
		if describe(got) != describe(want) || len(rest) > 0 {
			t.Errorf("%q:\nthe fast path reads %s\nnet/http reads %s, and leaves %q", text, describe(got), describe(want), rest)
		}
	})
}

// responseComparer returns a function that sends text to a server with the fast path, size bytes at a time, and to one
// without.
func responseComparer(cfg setup) func(t *testing.T, text []byte, size int) {
	fast := oneByOne(cfg, func(f *fixture, ln net.Listener) { f.server.Serve(ln) })
	other := oneByOne(cfg, func(f *fixture, ln net.Listener) { http.Serve(ln, f.server) })

	return func(t *testing.T, text []byte, size int) {
		got := fast(text, size)
		want := other(text, 1<<20)
		if head, explained := bytes.CutSuffix(got, []byte(httpconn.BadEscape)); explained {
			got = append(head, notHTTP...)
		}
		if bytes.Equal(got, want) || string(got) == string(want)+notHTTP {
			return
		}

		same := 0
		for same < min(len(got), len(want)) && got[same] == want[same] {
			same++
		}
		t.Errorf("%q: after %d bytes\nthe fast path says %.300q\nnet/http says %.300q", text, same, got[same:], want[same:])
	}
}

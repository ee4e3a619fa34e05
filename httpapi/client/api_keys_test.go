package client_test

import (
	"io"
	"net/http"
	"testing"
	"time"

	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record"
)

func TestKeyPathEncoding(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(http.Header, io.Writer) {}))
	for key, want := range map[string]string{
		"k": "/db/k", "..": "/db/..", "?#": "/db/%3F%23", "100%": "/db/100%25", "a+b c": "/db/a+b%20c",
		"\x00\xff": "/db/%00%FF", "ü": "/db/%C3%BC",
		// Some proxies reject %2F. Others normalize a path with //, /./ or /../ in it.
		"a/b": "/db/a/b", "a/b/": "/db/a/b/", "a/.b/..c/...": "/db/a/.b/..c/...", "/": "/db/%2F", "/a": "/db/%2Fa", "//": "/db/%2F%2F",
		"a//b/c": "/db/a%2F%2Fb/c", "a//": "/db/a%2F%2F", "a/./b": "/db/a%2F.%2Fb", "../a/b": "/db/..%2Fa/b", "a/b/..": "/db/a/b%2F..",
	} {
		if _, err := c.Get(t.Context(), key); err != nil || got.uri != want {
			t.Errorf("key %q: requested %q, %v, want %q", key, got.uri, err, want)
		}
	}
}

func TestGet(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(h http.Header, w io.Writer) {
		h.Set("ETag", `"1234"`)
		h.Set("Content-Type", "text/plain")
		io.WriteString(w, "the value")
	}))
	value, err := c.Get(t.Context(), "k")
	if err != nil || !value.Found || string(value.Bytes) != "the value" || value.Version != 1234 || value.MediaType != "text/plain" || got.method != "GET" {
		t.Errorf("got %+v, %v by a %s", value, err, got.method)
	}
	c = fakeNodeClient(t, recordRequest(&got, func(h http.Header, _ io.Writer) { h.Set("DHT-Found", "false") }))
	if value, err := c.Get(t.Context(), "k"); err != nil || value.Found || value.Bytes != nil || value.Version != 0 {
		t.Errorf("a missing key: got %+v, %v", value, err)
	}
}

// Proxies that compress a response change its ETag, and some remove it.
func TestVersionSurvivesProxyETagRewrites(t *testing.T) {
	for tag, want := range map[string]string{
		`"17"`: `"17"`, `W/"17"`: `"17"`, `"17-gzip"`: `"17"`, `"17;br"`: `"17"`, `W/"17:gzip"`: `"17"`,
		// No value has this version, so the write cannot replace one that the client has not seen.
		"": `"18446744073709551615"`, `"5d41402abc4b2a76"`: `"18446744073709551615"`,
	} {
		var got recordedRequest
		c := fakeNodeClient(t, recordRequest(&got, func(h http.Header, _ io.Writer) { h.Set("ETag", tag) }))
		value, err := c.Get(t.Context(), "k")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Put(t.Context(), "k", nil, client.PutOptions{IfVersion: new(value.Version)}); err != nil {
			t.Fatal(err)
		}
		if match := got.header.Get("If-Match"); match != want {
			t.Errorf("read with the tag %s: written with If-Match %s, want %s", tag, match, want)
		}
	}
}

func TestConditionalWritesSendTheirCondition(t *testing.T) {
	for _, c := range []struct {
		name          string
		condition     client.Condition
		match, noneOf string
	}{
		{"no condition", client.Condition{}, "", ""},
		{"nothing there", client.Condition{IfAbsent: true}, "", "*"},
		{"something there", client.Condition{IfPresent: true}, "*", ""},
		{"the version of a missing key", client.Condition{IfVersion: new(client.Value{}.Version)}, "", "*"},
		{"a version there", client.Condition{IfVersion: new(client.Version(17))}, `"17"`, ""},
		{"a version there, which is something", client.Condition{IfPresent: true, IfVersion: new(client.Version(17))}, `"17"`, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var got recordedRequest
			n := fakeNodeClient(t, recordRequest(&got, func(h http.Header, _ io.Writer) { h.Set("ETag", `"18"`) }))
			version, err := n.Put(t.Context(), "k", []byte("v"), client.PutOptions{Condition: c.condition, MediaType: "text/plain"})
			if err != nil || version != 18 || got.method != "POST" || got.body != "v" || got.header.Get("Content-Type") != "text/plain" {
				t.Errorf("put: got version %d, %v by %+v", version, err, got)
			}
			if got.header.Get("If-Match") != c.match || got.header.Get("If-None-Match") != c.noneOf {
				t.Errorf("got If-Match %q and If-None-Match %q, want %q and %q",
					got.header.Get("If-Match"), got.header.Get("If-None-Match"), c.match, c.noneOf)
			}

			n = fakeNodeClient(t, recordRequest(&got, func(_ http.Header, w io.Writer) { io.WriteString(w, `{"status":200}`) }))
			_, err = n.Delete(t.Context(), "k", c.condition)
			o, _ := record.ParseOperation([]byte(got.body))
			if err != nil || got.method != "POST" || o.Op != "delete" || o.Key != "k" || o.IfMatch != c.match || o.IfNoneMatch != c.noneOf {
				t.Errorf("delete: got %v by %+v", err, got)
			}
		})
	}
}

func TestRenewRequiresExistingKey(t *testing.T) {
	var got recordedRequest
	c := fakeNodeClient(t, recordRequest(&got, func(http.Header, io.Writer) {}))
	err := c.Renew(t.Context(), "k", 90*time.Second, client.Condition{IfVersion: new(client.Version(17))})
	if err != nil || got.method != "PATCH" || got.header.Get("DHT-TTL") != "1m30s" || got.header.Get("If-Match") != `"17"` {
		t.Errorf("got %v by %+v", err, got)
	}
	if err := c.Renew(t.Context(), "k", time.Second, client.Condition{}); err != nil || got.header.Get("If-Match") != "*" {
		t.Errorf("without a condition: got %v by %+v", err, got)
	}
}

func TestCompareAndSwapLetsOnlyFirstWriterSucceed(t *testing.T) {
	c := fakeNodeClient(t, new(lockNode).ServeHTTP)
	for _, read := range []client.Value{{}, {Found: true, Version: 1}} {
		options := client.PutOptions{Condition: read.IfUnchanged()}
		if _, err := c.Put(t.Context(), "k", []byte("first"), options); err != nil {
			t.Fatal(err)
		}
		_, err := c.Put(t.Context(), "k", []byte("second"), options)
		expectKind(t, "second put", err, client.ErrCondition)
	}
}

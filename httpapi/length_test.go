package httpapi_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"pipelinedht/httpapi/internal/raw"
	"pipelinedht/partition/kv"
)

func TestResponseStatesLengthOfItsBody(t *testing.T) {
	f := start(t, kv.Limits{})
	f.table.set("small", "12", 5)
	f.table.set("large", strings.Repeat("x", 2*kv.SmallValue), 6)
	for name, got := range map[string]response{
		"small value":        f.do(t, "GET", "/db/small", ""),
		"large value":        f.do(t, "GET", "/db/large", ""),
		"renewed value":      f.do(t, "PATCH", "/db/large?ttl=60", "", "Prefer: return=representation"),
		"sum":                f.do(t, "POST", "/db/small?add=1", ""),
		"counter at its max": f.do(t, "POST", "/db/small?add=1&max=1", ""),
		"transaction":        f.do(t, "POST", "/db?atomic", `{"op":"get","key":"small"}`, asBatch),
		"rejected listing":   f.do(t, "GET", "/db?limit=0", "", "Prefer: length=last-line"),
	} {
		if stated := got.header.Get("DHT-Length"); got.body == "" || stated != strconv.Itoa(len(got.body)) {
			t.Errorf("%s: got DHT-Length %q and a body of %d bytes", name, stated, len(got.body))
		}
	}
}

func TestListingEndsWithItsLengthOnlyOnRequest(t *testing.T) {
	f := start(t, kv.Limits{})
	for i := range 30 {
		f.table.set(fmt.Sprintf("k/%d", i), strings.Repeat("x", i*i*100), 5)
	}

	for _, target := range []string{"/db", "/db?prefix=k/", "/db?prefix=none", "/db?values&limit=3", "/db?values", "/db?delimiter=/"} {
		for _, accept := range []string{"*/*", "application/json", "application/x-ndjson", "application/x-ndjson, " + raw.MediaType} {
			plain := f.do(t, "GET", target, "", "Accept: "+accept)
			plain.expectHeader(t, "DHT-Length", "")

			got := f.do(t, "GET", target, "", "Accept: "+accept, "Prefer: handling=strict, length=last-line")
			got.expectHeader(t, "DHT-Length", "last-line")
			got.expect(t, 200, fmt.Sprintf(`%s{"length":%d}`+"\n", plain.body, len(plain.body)))
		}
	}
}

func chunkedRequest(method, target, body string) string {
	if body != "" {
		body = fmt.Sprintf("%x\r\n%s\r\n", len(body), body)
	}
	return fmt.Sprintf("%s %s HTTP/1.1\r\nHost: node\r\nTransfer-Encoding: chunked\r\n\r\n%s0\r\n\r\n", method, target, body)
}

func TestRequestWithoutBodyIsRejectedOnlyIfChunkedBodyIsNotEmpty(t *testing.T) {
	f := start(t, kv.Limits{})
	f.table.set("k", "1", 5)
	requests := [][2]string{
		{"POST", "/dht/leave"}, {"GET", "/dht/leave"}, {"DELETE", "/dht/leave"}, {"POST", "/dht/recover"},
		{"POST", "/dht/config?replicas=1"}, {"POST", "/db/k?add=1"}, {"PATCH", "/db/k?ttl=60"}, {"DELETE", "/db?prefix=a&cursor="},
	}

	for _, r := range requests {
		f.raw(t, chunkedRequest(r[0], r[1], "a"), false).expectLine(t, 400, "no body")
	}
	f.raw(t, "POST /dht/leave HTTP/1.1\r\nHost: node\r\nTransfer-Encoding: chunked\r\n\r\n", true).expectLine(t, 400, "no body")
	if f.cluster.left != 0 || f.cluster.recovered != 0 {
		t.Errorf("got %d leaves and %d recoveries, want none", f.cluster.left, f.cluster.recovered)
	}

	for _, r := range requests {
		if got := f.raw(t, chunkedRequest(r[0], r[1], ""), false); got.status != 200 {
			t.Errorf("%s with an empty chunked body: got %d %q, want 200", r, got.status, got.body)
		}
	}
}

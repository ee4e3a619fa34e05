package httpapi_test

import (
	"strings"
	"testing"

	"pipelinedht/httpapi"
)

const friend = "Origin: https://app.example.com"

func TestAllowedOriginsCanAccessKeysButNotAdminEndpoints(t *testing.T) {
	f := startWith(t, setup{AllowOrigins: []string{"https://App.example.com:443/", "http://10.0.0.1:3000"}})
	f.table.set("k", "v", 5)
	for _, path := range []string{"/db/k", "/db", "/client/dht.js"} {
		a := f.do(t, "OPTIONS", path, "", chromium, friend, "Access-Control-Request-Method: PUT", "Access-Control-Request-Headers: dht-ttl")
		a.expect(t, 204, "")
		a.expectHeader(t, "Access-Control-Allow-Origin", "https://app.example.com")
		if methods := a.header.Get("Access-Control-Allow-Methods"); !strings.Contains(methods, "PATCH") || !strings.Contains(methods, "UNLOCK") {
			t.Errorf("%s: the methods %q are allowed", path, methods)
		}
	}
	for _, from := range []string{friend, "Origin: http://10.0.0.1:3000"} {
		a := f.do(t, "GET", "/db/k", "", chromium, from, "Sec-Fetch-Site: cross-site")
		a.expect(t, 200, "v")
		a.expectHeader(t, "Access-Control-Allow-Origin", strings.TrimPrefix(from, "Origin: "))
		a.expectHeader(t, "Access-Control-Allow-Credentials", "")
		a.expectHeader(t, "Vary", "Origin")
		f.do(t, "PUT", "/db/k", "v", chromium, from, "Sec-Fetch-Site: cross-site").expect(t, 200, "")
	}
	// A cache must not reuse the response to a request without Origin for a page.
	f.do(t, "GET", "/db/k", "").expectHeader(t, "Vary", "Origin")
	a := f.do(t, "PUT", "/db/k", "w", chromium, friend, `If-Match: "1"`)
	a.expectLine(t, 412, "precondition failed") // the page gets to read why
	a.expectHeader(t, "Access-Control-Allow-Origin", "https://app.example.com")

	for _, from := range []string{"Origin: http://app.example.com", "Origin: https://app.example.com.evil.example", unnamed, evil} {
		a := f.do(t, "GET", "/db/k", "", chromium, from)
		a.expectHeader(t, "Access-Control-Allow-Origin", "")
		f.do(t, "PUT", "/db/k", "w", chromium, from).expectLine(t, 403, "cross-origin")
		f.do(t, "OPTIONS", "/db/k", "", chromium, from, "Access-Control-Request-Method: PUT").expectLine(t, 403, "cross-origin")
	}
	for _, path := range []string{"/dht/leave", "/dht/join", "/dht/forget", "/dht/recover", "/dht/config?replicas=1"} {
		for _, method := range []string{"POST", "OPTIONS"} {
			a := f.do(t, method, path, "p:a:1", chromium, friend, "Access-Control-Request-Method: POST")
			a.expectLine(t, 403, "cross-origin")
			a.expectHeader(t, "Access-Control-Allow-Origin", "")
		}
	}
	f.do(t, "GET", "/dht/status", "", chromium, friend).expectHeader(t, "Access-Control-Allow-Origin", "")
	f.expectUnchanged(t)
}

// A browser adds the token that its user has typed in to the form of any page.
func TestCORSWriteNeedsBearerToken(t *testing.T) {
	file := newTokenFile(t, map[string]string{"web": "read: write:"})
	f := startWith(t, setup{Access: file.open(), AllowOrigins: []string{"*"}})
	f.table.set("k", "v", 5)
	typedIn := "Authorization: Basic " + basic("", file.tokens["web"])
	f.do(t, "POST", "/db/k", "w", chromium, evil, typedIn, "Content-Type: text/plain").expectLine(t, 403, "cross-origin")
	f.do(t, "POST", "/db/k", "w", chromium, evil).expectLine(t, 401, "send a token")
	f.expectUnchanged(t)

	f.do(t, "OPTIONS", "/db/k", "", chromium, evil, "Access-Control-Request-Method: PUT").expect(t, 204, "")
	f.do(t, "PUT", "/db/k", "w", chromium, evil, file.header("web")).expect(t, 200, "")
	a := f.do(t, "GET", "/db/k", "", chromium, evil, file.header("web"))
	a.expect(t, 200, "w")
	a.expectHeader(t, "Access-Control-Allow-Origin", "http://evil.example")
}

func TestCORSRejectsInvalidOrigins(t *testing.T) {
	for _, text := range []string{"", "app.example.com", "https://app.example.com/page", "https://a@b", "https://a?b", "null", "https://", "https://münchen.example", "a:b",
		"https://*.example.com", "https://app.example.com:", "https://app.example.com:0", "https://a_*"} {
		if err := httpapi.CheckOrigin(text); err == nil {
			t.Errorf("%q is taken for an origin", text)
		}
	}
	for _, text := range []string{"*", "http://localhost:3000", "https://app.example.com/", "capacitor://localhost", "http://[::1]:3000"} {
		if err := httpapi.CheckOrigin(text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

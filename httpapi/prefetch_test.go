package httpapi_test

import (
	"strings"
	"testing"

	"pipelinedht/httpapi"
)

func TestAPrefetchOrPreviewDoesNotMakeANodeLeave(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for _, header := range []string{
		"Sec-Purpose: prefetch", "Sec-Purpose: prefetch;prerender", "Purpose: prefetch", "X-Purpose: preview", "X-Moz: prefetch",
		"User-Agent: facebookexternalhit/1.1", "User-Agent: WhatsApp/2.23", "User-Agent: LinkPreview/1", "User-Agent: site-crawler",
		"User-Agent: Spider/2",
	} {
		if a := f.ask(t, "GET", "/dht/leave", "", header); a.status != 403 || !strings.Contains(a.body, "POST") {
			t.Errorf("%s: got %d %q, want 403 and what to do", header, a.status, a.body)
		}
	}
	if f.cluster.left != 0 {
		t.Fatalf("the node has left %d times", f.cluster.left)
	}
	f.ask(t, "GET", "/dht/leave", "", "User-Agent: curl/8.5.0").expect(t, 200, "")
	f.ask(t, "POST", "/dht/leave", "", "User-Agent: Spider/2").expect(t, 200, "")
}

// Tools take GET and HEAD for safe, and call them without asking their user.
func TestOnlyTheOriginalLeaveHasAnEffectByGet(t *testing.T) {
	f := start(t, httpapi.Limits{})
	f.table.set("k", "1", 5)
	offered := operationsIn(t, f.ask(t, "GET", "/openapi.json", "").body)
	if offered["/dht/leave"]["GET"] {
		t.Error("/openapi.json offers GET /dht/leave")
	}
	for _, route := range f.server.Routes() {
		for _, method := range []string{"GET", "HEAD"} {
			for _, query := range []string{"", "?add=1", "?ttl=1", "?op=delete", "?alone=true", "?lose-data=true"} {
				if method+route != "GET/dht/leave" {
					f.ask(t, method, strings.ReplaceAll(route, "{key}", "k")+query, "peer1:a:1")
				}
			}
		}
	}
	if c := f.cluster; c.left+c.recovered+len(c.forgot)+len(c.contacts)+len(f.table.ttls) > 0 {
		t.Errorf("something was changed: %+v, %v", c, f.table.ttls)
	}
	f.expectValue(t, "k", "1")
}

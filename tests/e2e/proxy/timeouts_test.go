//go:build e2e

package proxy_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/e2e/internal/webserver"
	"pipelinedht/tests/harness"
)

// The manual's nginx notices a frozen node by a short timeout, which this test shortens further.
func TestShortTimeoutOfDocumentedNginxSparesOtherRequests(t *testing.T) {
	t.Parallel()
	const timeout = time.Second
	node := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/db/stuck":
			<-r.Context().Done()
		case r.RequestURI == "/db/a//b" || r.RequestURI == "/db?watch":
			time.Sleep(2 * timeout)
		case r.URL.Path != "/readyz":
			t.Errorf("the node got a request for %s", r.RequestURI)
		}
	}))
	defer node.Close()

	nginx, settings := webserver.Nginx.Documented(t)
	settings = strings.NewReplacer("12s", timeout.String(), "max_fails=3 fail_timeout=3s", "max_fails=1 fail_timeout=1h").Replace(settings)
	c := harness.NewClient(nginx.Start(t, settings, node.Listener.Addr().String()) + "/store")
	defer c.Close()
	harness.Await(t, 20*time.Second, "nginx responds", c.CheckReady)

	for range 2 { // one for each upstream
		if resp, _ := c.Do("GET", "/db/stuck", nil); resp.Status != http.StatusGatewayTimeout {
			t.Errorf("a stuck key got %d, want 504", resp.Status)
		}
	}

	if _, err := c.Do("PUT", "/db/a//b", nil, "Prefer", "wait=60"); err != nil {
		t.Errorf("a long poll has failed: %v", err)
	}
	if _, err := c.Do("GET", "/db?watch", nil); err != nil {
		t.Errorf("a quiet watch has failed: %v", err)
	}
}

package httpapi_test

import (
	"testing"

	"pipelinedht/httpapi"
)

func TestHealth(t *testing.T) {
	f := start(t, httpapi.Limits{})
	for _, path := range []string{"/", "/healthz", "/readyz"} {
		f.do(t, "HEAD", path, "").expect(t, 200, "")
	}
	f.cluster.fail = errNotReady
	f.do(t, "GET", "/healthz", "").expect(t, 200, "")
	for _, path := range []string{"/", "/readyz"} {
		a := f.do(t, "GET", path, "").firstLine()
		a.expectLine(t, 503, "not ready: the copies are not in sync yet")
		a.expectHeader(t, "Retry-After", "1")
	}
}

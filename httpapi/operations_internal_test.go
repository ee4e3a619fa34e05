package httpapi

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"pipelinedht/partition/latency"
)

// Behind a proxy, the requests of a connection come from different clients.
func TestMetricsStateIsResetBetweenRequestsWithoutAllocating(t *testing.T) {
	s := new(Server)
	r := s.newObservation(t.Context(), httptest.NewRequest(http.MethodGet, "/db/k", nil)).request
	latency.Record(r.Context(), latency.Cause{What: latency.Lock}, time.Now())
	identityOf(r.Context()).Set(new("earlier"))

	var o *observation
	allocations := testing.AllocsPerRun(1000, func() { o = s.observe(r, keyRoute, "k") })

	if allocations > 0 || len(o.Waits()) > 0 || o.identity.Name() != "" {
		t.Errorf("got %v allocations, the waits %v and the client %q, want none", allocations, o.Waits(), o.identity.Name())
	}
}

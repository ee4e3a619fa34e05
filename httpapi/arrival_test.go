package httpapi_test

import (
	"sync/atomic"
	"testing"
)

type fakePauses struct{ generation atomic.Uint64 }

func (p *fakePauses) Epoch() uint64                    { return p.generation.Load() }
func (p *fakePauses) IsCurrent(generation uint64) bool { return generation == p.Epoch() }

// If a busy connection stayed open after a pause, a write with an idempotency key could be rejected as stale hours
// later.
func TestConnectionOpenedBeforeProcessPauseClosesAfterNextResponse(t *testing.T) {
	for _, path := range []string{"/db/k", "/healthz"} { // the fast path, and net/http
		pauses := new(fakePauses)
		simulatedWith(t, func() setup { return setup{Pauses: pauses} }, func(t *testing.T, f *fixture) {
			old := f.dial(t)
			old.get(path)
			old.receive("GET")
			pauses.generation.Add(1)
			fresh := f.dial(t)
			for _, c := range []*client{old, fresh, fresh} {
				c.get(path)
				if got := c.receive("GET").status; got != 200 {
					t.Errorf("GET %s: got status %d, want 200", path, got)
				}
			}
			old.send("GET " + path + " HTTP/1.1\r\nHost: x\r\n\r\n")
			old.expectEnd()
		})
	}
}

package lincheck

import (
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

// span is a period on the history's clock.
type span struct{ from, until int64 }

// Lifetime returns the bounds on how long a value with that TTL lives, measured by the clients' clock.
type Lifetime func(ttl time.Duration) (minLife, maxLife time.Duration)

// defaultLifetime assumes clocks that run at the same rate. A value may expire late, because a node that has just
// started gets the TTL clock from a peer, and a slow response makes that reading less exact.
func defaultLifetime(ttl time.Duration) (minLife, maxLife time.Duration) {
	return ttl, ttl + ttl/1000 + 5*time.Second
}

// RecordClockOutage records a period in which the cluster lost track of time, because all nodes were down and restarted
// with wrong clocks. A value that should have expired in this period may expire after it, within the usual delay.
func (h *History) RecordClockOutage(from, until time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clockOutages = append(h.clockOutages, span{int64(from), int64(until)})
}

// expiryOf returns the expiry of the value that op writes or renews, allowing for clock outages.
func (h *History) expiryOf(op *porcupine.Operation) expiry {
	e := h.Lifetime.expiryOf(op)
	if e.latest == math.MaxInt64 {
		return e
	}
	late := e.latest - e.earliest // the usual delay, plus the duration of the operation
	for _, s := range h.clockOutages {
		if op.Call < s.until && e.latest > s.from {
			e.latest = max(e.latest, s.until+late)
		}
	}
	return e
}

// expiry is the interval in which a value expires.
type expiry struct{ earliest, latest int64 }

var never = expiry{math.MaxInt64, math.MaxInt64}

// expiryOf returns the expiry of the value that op writes or renews, if there is no clock outage.
func (lifetime Lifetime) expiryOf(op *porcupine.Operation) expiry {
	ttl := op.Input.(Input).TTL
	if ttl == 0 {
		return never
	}
	minLife, maxLife := lifetime(ttl)
	e := expiry{op.Call + int64(minLife), math.MaxInt64}
	if !op.Output.(Output).Unknown {
		e.latest = op.Return + int64(maxLife)
	}
	return e
}

package lincheck

import (
	"math"
	"time"

	"github.com/anishathalye/porcupine"
)

// span is a period in a history.
type span struct{ from, until int64 }

// Lifetime returns the shortest and the longest time that a value with a TTL may live, by the clock of the
// clients.
type Lifetime func(ttl time.Duration) (minLife, maxLife time.Duration)

// defaultLifetime is for clocks that run at the same speed. A value may end late, because a node that has just
// started asks another node for the cluster's time. The slower the answer, the less exact is that time.
func defaultLifetime(ttl time.Duration) (minLife, maxLife time.Duration) {
	return ttl, ttl + ttl/1000 + 5*time.Second
}

// LostTime notes a period in which no node knew the time, because all were down and had wrong clocks
// afterwards. Values that would have ended in this period may end later, but then as soon after it as usual.
func (h *History) LostTime(from, until time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.clockOutages = append(h.clockOutages, span{int64(from), int64(until)})
}

// expiryOf returns the life of the value that an operation writes or renews.
func (h *History) expiryOf(op *porcupine.Operation) expiry {
	l := h.Lifetime.expiryOf(op)
	if l.latest == math.MaxInt64 {
		return l
	}
	late := l.latest - l.earliest // the usual delay, and the duration of the operation
	for _, s := range h.clockOutages {
		if op.Call < s.until && l.latest > s.from {
			l.latest = max(l.latest, s.until+late)
		}
	}
	return l
}

// expiry is when a value may end, and when it has certainly ended. Values without a TTL live for ever.
type expiry struct{ earliest, latest int64 }

var never = expiry{math.MaxInt64, math.MaxInt64}

// expiryOf returns the life of the value that an operation writes or renews, if nodes know the time.
func (lifetime Lifetime) expiryOf(op *porcupine.Operation) expiry {
	ttl := op.Input.(Input).TTL
	if ttl == 0 {
		return never
	}
	minLife, maxLife := lifetime(ttl)
	l := expiry{op.Call + int64(minLife), math.MaxInt64}
	if !op.Output.(Output).Unknown {
		l.latest = op.Return + int64(maxLife)
	}
	return l
}

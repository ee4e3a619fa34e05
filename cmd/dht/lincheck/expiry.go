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
type Lifetime func(ttl time.Duration) (least, most time.Duration)

// lifetime is for clocks that run at the same speed. A value may end late, because a node that has just
// started asks another node for the cluster's time. The slower the answer, the less exact is that time.
func lifetime(ttl time.Duration) (least, most time.Duration) {
	return ttl, ttl + ttl/1000 + 5*time.Second
}

// LostTime notes a period in which no node knew the time, because all were down and had wrong clocks
// afterwards. Values that would have ended in this period may end later, but then as soon after it as usual.
func (h *History) LostTime(from, until time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lost = append(h.lost, span{int64(from), int64(until)})
}

// lifeOf returns the life of the value that an operation writes or renews.
func (h *History) lifeOf(op *porcupine.Operation) life {
	l := h.Lifetime.of(op)
	if l.ends == math.MaxInt64 {
		return l
	}
	late := l.ends - l.mayEnd // the usual delay, and the duration of the operation
	for _, s := range h.lost {
		if op.Call < s.until && l.ends > s.from {
			l.ends = max(l.ends, s.until+late)
		}
	}
	return l
}

// life is when a value may end, and when it has certainly ended. Values without a TTL live for ever.
type life struct{ mayEnd, ends int64 }

var forever = life{math.MaxInt64, math.MaxInt64}

// of returns the life of the value that an operation writes or renews, if nodes know the time.
func (lifetime Lifetime) of(op *porcupine.Operation) life {
	ttl := op.Input.(Input).TTL
	if ttl == 0 {
		return forever
	}
	least, most := lifetime(ttl)
	l := life{op.Call + int64(least), math.MaxInt64}
	if !op.Output.(Output).Unknown {
		l.ends = op.Return + int64(most)
	}
	return l
}

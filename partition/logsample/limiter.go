// Package logsample rate-limits recurring log lines, and keeps a blocked log from stalling its writers.
package logsample

import (
	"sync"
	"time"
)

// Limiter allows one line per interval for each key. The zero value is ready, and safe for concurrent use.
type Limiter[K comparable] struct {
	mu         sync.Mutex
	suppressed map[K]int // number of suppressed lines, for each key that is being rate-limited
}

// Allow reports whether a line may be logged now. If so, further lines with this key are suppressed for interval.
func (l *Limiter[K]) Allow(key K, interval time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.allowLocked(key, interval, func(int) {})
}

// allowLocked is Allow with l.mu held. If it starts an interval, it calls ended when the interval is over.
func (l *Limiter[K]) allowLocked(key K, interval time.Duration, ended func(suppressed int)) bool {
	if _, ok := l.suppressed[key]; ok {
		l.suppressed[key]++
		return false
	}

	if l.suppressed == nil {
		l.suppressed = make(map[K]int)
	}
	l.suppressed[key] = 0
	time.AfterFunc(interval, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		ended(l.suppressed[key])
		delete(l.suppressed, key)
	})
	return true
}

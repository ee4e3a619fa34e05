package httpconn

import (
	"time"

	"pipelinedht/partition/kv"
)

const (
	// inUseWithin is how recently an evicted connection must have been used for its client to be expected back.
	inUseWithin = time.Minute

	// A streak is a series of evictions of connections in use, with gaps of less than maxStreakGap. It is reported once
	// it has minStreakCount evictions and spans minStreakTime, so that a single burst of connections is not.
	maxStreakGap   = 30 * time.Second
	minStreakTime  = 10 * time.Second
	minStreakCount = 10
)

// evictions counts the connections that the limit has closed. connections.mu guards it.
type evictions struct {
	total       int64
	streak      int       // evictions in the latest streak
	first, last time.Time // of the latest streak
}

// record counts an eviction. idleFor is how long the connection had been idle or stalled.
func (e *evictions) record(now time.Time, idleFor time.Duration) {
	e.total++
	if idleFor >= inUseWithin {
		return
	}

	if now.Sub(e.last) >= maxStreakGap {
		e.first, e.streak = now, 0
	}
	e.streak++
	e.last = now
}

func (e *evictions) areOngoing(now time.Time) bool {
	return e.streak >= minStreakCount && e.last.Sub(e.first) >= minStreakTime && now.Sub(e.last) < maxStreakGap
}

// Usage describes the limit on connections.
func (s *Server) Usage() kv.ConnectionUsage {
	c := s.conns
	c.mu.Lock()
	defer c.mu.Unlock()
	return kv.ConnectionUsage{
		Size: int64(c.limitLocked()), Used: int64(c.countedLocked()), Rejected: c.evictions.total,
		IsEvicting: c.evictions.areOngoing(time.Now()),
	}
}

// Package notify wakes goroutines that wait for some state to change, or for some time to pass.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
package notify

import (
	"context"
	"sync"
)

// Signal is a broadcast, like a sync.Cond that can be used in a select. To miss no change, a waiter first calls Next,
// then checks the state, and then waits. The zero value is ready for use.
type Signal struct {
	mu sync.Mutex
	ch chan struct{} // closed and cleared by Fire; nil while no goroutine waits
}

// Next returns a channel that is closed at the next Fire.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

// Fire wakes all waiters. It never blocks.
func (s *Signal) Fire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}

// Until returns a child of ctx that is also canceled when fired is closed.
func Until(ctx context.Context, fired <-chan struct{}) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		select {
		case <-fired:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

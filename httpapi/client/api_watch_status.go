package client

import (
	"context"
	"log/slog"
)

type watchStatusKey struct{}

// WithWatchStatus returns a context that makes Watch, Follow and Cache report whether they are current. They call onWait
// when they stop being current, and onCurrent when they are current again and the loop has seen the changes. The calls
// alternate, beginning with onWait, and run in the loop's goroutine between its iterations, or in that of a Cache's OnChange.
//
// Either function may be nil. Without onWait or Client.Waits, the changes are logged with package slog.
func WithWatchStatus(ctx context.Context, onWait func(error), onCurrent func()) context.Context {
	return context.WithValue(ctx, watchStatusKey{}, watchStatus{onWait: onWait, onCurrent: onCurrent})
}

// watchStatus tells a program when its watch stops being current, and when it is current again.
type watchStatus struct {
	onWait    func(error) // may be nil
	onCurrent func()      // may be nil
	isWaiting bool        // the last report said that the watch is not current
}

func (c *Client) newWatchStatus(ctx context.Context) *watchStatus {
	s, _ := ctx.Value(watchStatusKey{}).(watchStatus)
	if s.onWait != nil || c.Waits != nil {
		return &s
	}

	s.onWait = func(reason error) { slog.Warn("pipelinedht: a watch is waiting for the cluster", "error", reason) }
	if s.onCurrent == nil {
		s.onCurrent = func() { slog.Warn("pipelinedht: a watch is current again") }
	}
	return &s
}

// report takes the reason why the watch is not current, or nil if it is. It tells the program only of changes.
func (s *watchStatus) report(reason error) {
	wasWaiting := s.isWaiting
	s.isWaiting = reason != nil
	switch {
	case s.isWaiting && !wasWaiting && s.onWait != nil:
		s.onWait(reason)
	case !s.isWaiting && wasWaiting && s.onCurrent != nil:
		s.onCurrent()
	}
}

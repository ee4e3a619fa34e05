package kv

import "testing"

// No metric shows the watches' half of the sockets.
func TestWatchThatGetsNoSocketReleasesItsShare(t *testing.T) {
	s := New(Config{Table: new(pageTable), Scale: Scale{WaitingSockets: 2}})
	s.waitingSockets.TryAcquire(2) // as two long polls do
	if s.tryAcquireWatchSocket() {
		t.Fatal("got a socket beyond the limit")
	}

	s.waitingSockets.Release(2)
	if !s.tryAcquireWatchSocket() {
		t.Error("got no socket after the long polls have ended, want one")
	}
}

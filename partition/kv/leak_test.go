package kv

import (
	"context"
	"errors"
	"testing"

	"pipelinedht/partition"
)

// failingLargeTable reports the size of a large value, and then fails the read that would fetch it.
type failingLargeTable struct{ Table }

func (failingLargeTable) Get(_ context.Context, _ []byte, maxBytes int) (partition.Result, error) {
	if maxBytes > SmallValue {
		return partition.Result{}, partition.ErrUnavailable
	}
	return partition.Result{Found: true, Record: partition.Record{LeftOut: 2 * SmallValue}}, nil
}

// Callers do not close a Value after an error.
func TestFailedReadOfLargeValueReleasesItsMemory(t *testing.T) {
	s := New(Config{Table: failingLargeTable{}})
	_, err := s.read(t.Context(), "k", nil, nil)
	if used := s.memory.Usage().Used; !errors.Is(err, partition.ErrUnavailable) || used != 0 {
		t.Errorf("got %v with %d bytes still used, want ErrUnavailable and none", err, used)
	}
}

func TestLongPollThatGetsNoSocketReleasesItsQuota(t *testing.T) {
	s := New(Config{Table: new(pageTable), Scale: Scale{WaitingSockets: 2}})
	s.waitingSockets.TryAcquire(2) // as two other long polls do

	err := (&Key{service: s}).longPoll(t.Context(), new(LongPoll), new(partition.Wait), 0, nil)
	if used := s.polls.Usage().Used; !errors.Is(err, errNoWaitingSocket) || used != 0 {
		t.Errorf("got %v with %d bytes still used, want errNoWaitingSocket and none", err, used)
	}
}

package kv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/partition"
)

// LongPoll makes a request wait for a state of its key: a read for something new, a conditional write until its
// condition holds. Then the request is executed like any other. At the deadline it is executed anyway, so the
// client always gets an ordinary result.
//
// Thousands of requests may wait. They have their own limit, Limits.Waiting, and take no slots of Limits.Requests
// until they are woken.
type LongPoll struct {
	// Deadline ends the wait. A request that waits several times, as Lock may, has one deadline for all of them.
	Deadline time.Time
	// RequestBytes is roughly the memory that the protocol holds for the request, without the value.
	RequestBytes int
	// OnWait, if not nil, is called when a wait has been admitted. done is called when the wait is over and the
	// request has been executed.
	OnWait func() (done func())
}

const (
	// minPollBytes is the least memory that a long poll is charged for.
	minPollBytes = 4 << 10
	// maxWoken is how many woken long polls execute at a time. If 10,000 clients wait for one key and it changes,
	// they take only a few slots of Limits.Requests, one client after the other.
	maxWoken = 64
)

var errPollDrained = fmt.Errorf("%w: this node is shutting down: wait at another one", partition.ErrUnavailable)

// writeWait returns the state of the key that a write waits for, or nil if it cannot wait. Only IfAbsent and
// IfPresent can, because a version that a key does not have now never comes.
func writeWait(op *partition.Op) *partition.Wait {
	c := &op.Condition
	if c.IfAbsent == c.IfPresent || c.IfStamp != nil {
		return nil
	}
	w := &partition.Wait{Key: op.Key, Absent: c.IfAbsent, Writes: true}
	if c.IfPresent {
		w.Not = []partition.Stamp{0}
	}
	return w
}

// longPoll waits until the key is in the awaited state or the deadline has passed, and then calls execute, which
// returns the version that it found, 0 for no value. If the key has left the awaited state by then, the request
// waits again, unless it is done. valueBytes is the size of the value that the request holds meanwhile.
func (k *Key) longPoll(
	ctx context.Context, poll *LongPoll, wait *partition.Wait, valueBytes int,
	execute func() (found partition.Stamp, done bool, err error),
) error {
	s := k.service
	if valueBytes > SmallValue+partition.MaxFields {
		return errorf(TooLarge, "a write that waits may have a value of at most %d bytes: "+
			"wait with a small one, or for the key with GET", SmallValue)
	}

	cost := int64(max(minPollBytes, valueBytes+poll.RequestBytes))
	if !s.pollMemory.TryAcquire(cost) {
		return fmt.Errorf("%w: this node has reached its limit of long polls", partition.ErrUnavailable)
	}
	defer s.pollMemory.Release(cost)

	if poll.OnWait != nil {
		defer poll.OnWait()()
	}

	for {
		timedOut, err := s.await(ctx, k.caller, wait, poll.Deadline)
		if err != nil {
			return err
		}

		turn, err := s.woken.Acquire(ctx, 1)
		if err != nil {
			return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
		}
		found, done, err := execute()
		turn.Release()
		if err != nil || done || timedOut || wait.Holds(found) {
			return err
		}
	}
}

// await waits until a key is in the awaited state, or until the deadline. After an error nothing took effect.
func (s *Service) await(ctx context.Context, c Caller, wait *partition.Wait, deadline time.Time) (timedOut bool, err error) {
	if s.draining.Err() != nil { // as in Watch.Run
		return false, errPollDrained
	}

	waitCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	defer context.AfterFunc(s.draining, cancel)()

	need := ReadKeys
	key := string(wait.Key)
	if wait.Writes {
		need = WriteKeys
	}
	defer s.access.OnRevoke(c, need, key, func(error) { cancel() })()

	err = s.table.Await(waitCtx, wait)
	revoked := s.Authorize(c, need, key)
	switch {
	case ctx.Err() != nil:
		return false, fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(ctx))
	case s.draining.Err() != nil:
		return false, errPollDrained
	case revoked != nil:
		return false, revoked
	case errors.Is(waitCtx.Err(), context.DeadlineExceeded):
		return true, nil
	}
	return false, err
}

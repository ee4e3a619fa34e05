package kv

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/partition"
)

// LongPoll makes a request wait before it executes: a read until the key changes, and a conditional write until its
// condition holds. At the deadline the request executes anyway, so the client gets an ordinary result.
//
// Thousands of requests may wait. They count towards Limits.Waiting, and use no slot of Limits.Requests until they
// wake.
type LongPoll struct {
	// Deadline ends the wait. A request that waits several times, as Lock may, has one deadline for all of them.
	Deadline time.Time
	// RequestBytes estimates the memory that the server holds for the request, excluding the value.
	RequestBytes int
	// OnWait, if not nil, is called when a wait has been admitted. done is called when the wait is over and the
	// request has been executed.
	OnWait func() (done func())
}

const (
	// minPollBytes is the least memory that a long poll is charged for.
	minPollBytes = 4 << 10
	// maxWoken limits how many woken long polls execute concurrently. If a key with 10,000 waiters changes, they take
	// turns instead of occupying every slot of Limits.Requests.
	maxWoken = 64
)

var (
	errPollDrained     = fmt.Errorf("%w: this node is shutting down: send the long poll to another node", partition.ErrUnavailable)
	errNoWaitingSocket = fmt.Errorf("%w: this node's open file limit allows no more long polls or watches; %s",
		partition.ErrUnavailable, LimitRemedy("waiting_files"))
)

// writeWait returns the key state that a conditional write waits for, or nil if the write cannot wait. Only IfAbsent
// and IfPresent can wait, because a key never returns to an earlier version.
func writeWait(op *partition.Op) *partition.Wait {
	c := &op.Condition
	if c.IfAbsent == c.IfPresent || c.IfTimestamp != nil {
		return nil
	}
	w := &partition.Wait{Key: op.Key, Absent: c.IfAbsent, Writes: true}
	if c.IfPresent {
		w.Not = []partition.Timestamp{0}
	}
	return w
}

// longPoll waits until the key reaches the state in wait or the deadline passes, and then calls execute. execute
// returns the version that it found (0 for no value), and whether the request is done. If the request is not done and
// the key has left the awaited state, longPoll waits again. valueBytes is the size of the value held while waiting.
func (k *Key) longPoll(
	ctx context.Context, poll *LongPoll, wait *partition.Wait, valueBytes int,
	execute func() (found partition.Timestamp, done bool, err error),
) error {
	s := k.service
	if valueBytes > SmallValue+partition.MaxFields {
		return errorf(TooLarge, "a write that waits may have a value of at most %d bytes: use a smaller value, "+
			"or wait for the key with a GET first", SmallValue)
	}

	cost := int64(max(minPollBytes, valueBytes+poll.RequestBytes))
	if !s.polls.TryAcquire(cost) {
		return fmt.Errorf("%w: this node has reached its limit of long polls; %s", partition.ErrUnavailable, LimitRemedy("long_polls"))
	}
	defer s.polls.Release(cost)
	if !s.waitingSockets.TryAcquire(1) {
		return errNoWaitingSocket
	}
	defer s.waitingSockets.Release(1)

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
	if s.draining.Err() != nil { // reject clients that reconnect during a drain, before they load the primaries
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

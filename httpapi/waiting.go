package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
)

// With "Prefer: wait=60" a request waits for up to 60 s (RFC 7240, section 4.3). A GET waits until there is
// something new. A write with "*" as condition waits until the condition holds. After that, the request is
// carried out like any other. If the time is over, it is carried out at once. So a client always gets an
// ordinary answer.
//
// Thousands of requests may wait. They have their own limit, Limits.Waiting. Until their wait is over, they
// take no slots of Limits.Requests and Limits.Connections.

const (
	// maxWaiting is the longest wait. Clients that want to wait longer ask again.
	maxWaiting = time.Hour
	// wokenAtOnce is how many requests whose wait is over are carried out at a time. Example: 10,000 clients
	// wait for one key. When it changes, they take only a few slots of Limits.Requests, one client after the
	// other.
	wokenAtOnce = 64
)

var errWaitingStops = fmt.Errorf("%w: this node is shutting down: wait at another one", partition.ErrUnavailable)

// readWait returns the state of the key that a GET waits for.
func readWait(key string, noneMatch *tags) *partition.Wait {
	w := &partition.Wait{Key: []byte(key), Absent: noneMatch.any}
	if !noneMatch.given {
		w.Not = []partition.Stamp{0}
	}
	for _, number := range noneMatch.list {
		w.Not = append(w.Not, partition.Stamp(number))
	}
	return w
}

// writeWait returns the state of the key that a write waits for, and nil if it does not wait. Only the
// condition "*" can wait, because a version that a key does not have now never comes.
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

// waits has the requests that wait for a key.
type waits struct {
	table   Table
	access  *Access
	clients *connections
	drained context.Context

	memory *semaphore.Weighted // of the requests that wait
	woken  *semaphore.Weighted // requests whose wait is over, while they are carried out
}

func newWaits(cfg *Config, clients *connections, drained context.Context) *waits {
	return &waits{
		table: cfg.Table, access: cfg.Access, clients: clients, drained: drained,
		memory: semaphore.NewWeighted(int64(cfg.Limits.Waiting) * waitingCost),
		woken:  semaphore.NewWeighted(wokenAtOnce),
	}
}

// carryOut calls try to carry out a request, but first waits until the key is in the awaited state, or the
// time is over. While the request waits, its value takes size bytes. try returns the stamp that it has found,
// 0 for no value. If the key has left the awaited state by then, the request waits again, unless it has had
// its effect.
func (s *waits) carryOut(
	w http.ResponseWriter, r *http.Request, wait *partition.Wait, until time.Time, size int,
	try func() (found partition.Stamp, done bool, err error),
) error {
	if size > smallValue+partition.MaxFields {
		return faultf(http.StatusRequestEntityTooLarge, "a write that waits may have a value of at most %d bytes: "+
			"wait with a small one, or for the key with GET", smallValue)
	}
	cost := int64(max(waitingCost, size+headBytes(r)))
	if !s.memory.TryAcquire(cost) {
		return fmt.Errorf("%w: this node has reached its limit of long polls", partition.ErrUnavailable)
	}
	defer s.memory.Release(cost)
	w.Header().Set("Preference-Applied", fmt.Sprintf("wait=%d", preferredWait(r.Header)/time.Second))
	waitWithoutEnd(w) // when a deadline passes, net/http also ends the context of the request
	client, _ := r.Context().Value(clientKey{}).(net.Conn)
	s.clients.beginWaiting(client)
	defer func() {
		if !s.clients.endWaiting(client) || s.drained.Err() != nil {
			w.Header().Set("Connection", "close")
		}
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(answerTimeout))
	}()
	for {
		isOver, err := s.await(r, wait, until)
		if err != nil {
			return err
		}
		if err := s.woken.Acquire(r.Context(), 1); err != nil {
			return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
		}
		found, done, err := try()
		s.woken.Release(1)
		if err != nil || done || isOver || wait.Holds(found) {
			return err
		}
	}
}

// headBytes returns the approximate memory that the head of a request takes.
func headBytes(r *http.Request) int {
	const eachLine = 64
	size := len(r.RequestURI)
	for name, lines := range r.Header {
		size += len(name)
		for _, line := range lines {
			size += len(line) + eachLine
		}
	}
	return size
}

// await waits until a key is in the awaited state, or the time is over. After an error nothing took effect.
func (s *waits) await(r *http.Request, wait *partition.Wait, until time.Time) (isOver bool, err error) {
	client := r.Context()
	ctx, cancel := context.WithDeadline(client, until)
	defer cancel()
	stop := context.AfterFunc(s.drained, cancel)
	defer stop()
	need, key := neededFor(keyRoute, r.Method), string(wait.Key)
	defer s.access.during(r, need, key, func(error) { cancel() })()
	err = s.table.Await(ctx, wait)
	lost := s.access.allow(r, need, key) // the client may have lost the right during the wait
	switch {
	case client.Err() != nil:
		return false, fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(client))
	case s.drained.Err() != nil:
		return false, errWaitingStops
	case lost != nil:
		return false, lost
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return true, nil
	}
	return false, err
}

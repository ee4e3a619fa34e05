package router

import (
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// subscription connects one changefeed to one primary's poller. It is parked (waiting for its client), behind (catching
// up) or live (sharing the long poll); see changefeed_poller.go. sharedFeed.mu guards it.
type subscription struct {
	changefeed *changefeed
	poller     *poller
	at         *position // position after the events already queued
	ended      bool
}

func (s *subscription) hasEnded() bool { return s.ended }

// receive queues the subscription's events from q's response, and moves the subscription to its next state.
func (s *subscription) receive(q *poll, wasLive bool) {
	if s.ended {
		return
	}
	cf := s.changefeed
	if !cf.isSynced() && cf.startErr == nil {
		cf.startErr = s.unservedErr(q)
	}

	queue := q.appendEventsFor(cf.queue, s)
	events := queue[len(cf.queue):]
	// If the queue is full, drop a live response. Never drop a catch-up response, or nearby primaries could starve a
	// distant one.
	if wasLive && cf.isFull() && len(events) > 0 {
		if failpoint.On(failpoint.SkipDropped) {
			s.at = q.advance(s.at)
		}
		clear(events)
		s.fallBehind()
		return
	}

	cf.queue = queue
	s.at = q.advance(s.at)
	clientReads := !cf.isSynced()
	for _, e := range events {
		cf.unsentBytes += e.bytes()
		clientReads = clientReads || e.Item.LeftOut
	}
	if len(events) > 0 {
		cf.wake()
	}

	mustWait := clientReads || (cf.isFull() && len(events) > 0)
	if failpoint.On(failpoint.ShareStale) && cf.isSynced() {
		mustWait = false
	}
	if s.at != q.end || mustWait { // q.end is nil if the response contains a reset
		s.fallBehind()
		return
	}
	s.awaitPoll(&s.poller.live)
}

// awaitPoll attaches the subscription to a cached or in-flight poll from its position. If there is none, it appends the
// subscription to queue.
func (s *subscription) awaitPoll(queue *[]*subscription) {
	q := s.poller.recent.find(s)
	switch {
	case q == nil:
		*queue = append(*queue, s)
	case q.isAnswered:
		s.receive(q, false)
	default:
		q.subscriptions = append(q.subscriptions, s)
	}
}

// fallBehind schedules a catch-up poll for the subscription, once the client has received the events that are queued
// now.
func (s *subscription) fallBehind() {
	cf := s.changefeed
	if cf.isSynced() && cf.unsentBytes == 0 {
		s.awaitPoll(&s.poller.behind)
		return
	}

	cf.parked = append(cf.parked, s)
	cf.wake()
}

// unservedErr returns an error if a poll has failed in a partition for which a retry would not help.
func (s *subscription) unservedErr(q *poll) error {
	tried := time.Since(s.changefeed.start)
	for _, p := range q.refused {
		reason := s.changefeed.r.cfg.UnservedErr(p, tried)
		if reason != nil {
			return fmt.Errorf("%w: %w", partition.ErrUnavailable, reason)
		}
	}
	return nil
}

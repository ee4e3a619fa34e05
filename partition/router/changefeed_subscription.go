package router

import (
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// subscription is where one changefeed stands with one poller. It moves between the states that changefeed_poller.go
// shows. sharedFeed.mu guards it.
type subscription struct {
	changefeed *changefeed
	poller     *poller
	at         *position // after the events in the changefeed's queue
	ended      bool
}

func (s *subscription) hasEnded() bool { return s.ended }

// receive queues the subscription's events of a response, and puts it into its next state.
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
	// A response that was fetched to catch up is never dropped, or the nearer primaries could starve a far one.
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
	if s.at != q.end || mustWait { // a response with a reset has no end
		s.fallBehind()
		return
	}
	s.awaitPoll(&s.poller.live)
}

// awaitPoll has the subscription take a recent poll from its position. If there is none, it queues for a new one.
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

// fallBehind has the subscription catch up, as soon as the client has all that is in the queue now.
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

package router

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/rpc"
)

// maxHoldBack is how long rule 2 may hold an event back. Then its primary has probably failed, and the changefeed polls
// for itself, so that the other partitions keep streaming.
const maxHoldBack = time.Second

// subscription moves one changefeed between its own polls and the backlog of a shared feed, by the rules in
// changefeed_shared.go. Only the changefeed's goroutine uses it.
type subscription struct {
	feeds *sharedFeeds
	feed  *sharedFeed
	own   *poller
	// closed is a timestamp up to which the client has all changes. Invariant: it never falls.
	closed partition.Stamp

	place // zero when the changefeed starts, and when it has lost its place
}

// place is where a subscription stands with the backlog.
type place struct {
	stage  stage
	since  moment       // when the stage began; while following, the client's last read
	next   updateID     // the first update that was not taken
	marked []rpc.Cursor // while closingGap, the feed's cursors before next

	// An event that was skipped is owed until the update that supersedes it. Till then, neither the cursor of its
	// partition nor the checkpoint may pass it.
	owed    []updateID // by partition
	maxOwed updateID

	heldSince time.Time // since when rule 2 holds the next update back, or zero
}

type stage uint8

const (
	alone        stage = iota
	awaitingFeed       // until the feed has caught up, so that it neither delays the client nor sends what came before it
	closingGap         // rule 1
	following
)

// atOnce is a channel that is always ready.
var atOnce = func() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

func (s *subscription) close() { s.feeds.unsubscribe(s.feed) }

func (s *subscription) isFollowing() bool { return s.stage == following }

// step does what is possible without waiting, except for emit. The changefeed calls it again when the returned channel
// is ready, and after whatever else has woken it.
func (s *subscription) step(emit func([]partition.Event) error) (again <-chan struct{}, err error) {
	switch s.stage {
	case alone:
		return s.approach(), nil
	case awaitingFeed:
		return s.mark(), nil
	case closingGap:
		return s.switchOver(), nil
	default:
		return s.follow(emit)
	}
}

func (s *subscription) approach() (again <-chan struct{}) {
	if !s.own.synced {
		return nil
	}
	if !s.feed.isStarted() {
		return s.feed.started
	}

	s.stage = awaitingFeed
	s.demandNow()
	return atOnce
}

// demandNow makes the present the moment that the feed must reach.
func (s *subscription) demandNow() {
	s.since = s.feeds.now()
	s.feed.demand()
}

// mark notes the end of the backlog, once the feed has caught up.
func (s *subscription) mark() (again <-chan struct{}) {
	b := s.feed.backlog
	b.mu.RLock()
	defer b.mu.RUnlock()
	if b.allCurrentAt < s.since {
		return b.confirmed.Next()
	}

	s.place = place{stage: closingGap, since: s.feeds.now(), next: b.endLocked(), marked: slices.Clone(b.cursors)}
	return atOnce
}

// switchOver stops the changefeed's own polls, once they have reached the mark.
func (s *subscription) switchOver() (again <-chan struct{}) {
	if !s.own.confirm(s.since) && !failpoint.On(failpoint.ShareWithGap) {
		return nil
	}
	if s.isTrimmed() {
		return s.leave()
	}

	s.own.stopPolls()
	for p, cursor := range s.marked {
		s.moveCursor(partition.ID(p), cursor)
	}

	s.place = place{stage: following, next: s.next, owed: make([]updateID, len(s.marked))}
	s.demandNow()
	return atOnce
}

func (s *subscription) isTrimmed() bool {
	b := s.feed.backlog
	b.mu.RLock()
	defer b.mu.RUnlock()
	return s.next < b.first
}

// leave makes the changefeed poll for itself, and approach the backlog anew.
func (s *subscription) leave() (again <-chan struct{}) {
	s.place = place{}
	return atOnce
}

// follow sends the next events of the backlog.
func (s *subscription) follow(emit func([]partition.Event) error) (again <-chan struct{}, err error) {
	events, again := s.take()
	if len(events) == 0 {
		return again, nil
	}

	err = emit(events)
	if slices.ContainsFunc(events, func(e partition.Event) bool { return e.Item.LeftOut }) {
		s.demandNow() // the client has read those values itself
	}
	return again, err
}

// take returns the events of the next updates. A slow client pins them, so they are limited like its own polls.
func (s *subscription) take() (events []partition.Event, again <-chan struct{}) {
	b := s.feed.backlog
	b.mu.RLock()
	defer b.mu.RUnlock()
	if failpoint.On(failpoint.SkipTrimmed) {
		s.next = max(s.next, b.first)
	}
	if s.next < b.first {
		return nil, s.leave()
	}

	pinned := 0
	for ; s.next < b.endLocked(); s.next++ {
		u := &b.updates[s.next-b.first]
		if pinned > 0 && pinned+u.eventBytes > changefeedBufferBytes {
			return events, atOnce
		}
		if s.mayStepBackLocked(u) && !failpoint.On(failpoint.ShareStale) {
			return events, s.holdBack()
		}

		taken := len(events)
		events = s.applyLocked(u, events)
		if len(events) > taken {
			pinned += u.eventBytes
		}
	}
	return events, b.grown.Next()
}

// mayStepBackLocked reports whether an update may have an older state of a key than the client.
func (s *subscription) mayStepBackLocked(u *update) bool {
	for i := range u.events {
		e := &u.events[i]
		hasState := e.supersededBy == 0 && !e.Item.LeftOut
		if hasState && s.feed.backlog.currentAt[e.Partition] < s.since {
			return true
		}
	}
	return false
}

// holdBack waits for the feed, up to maxHoldBack.
func (s *subscription) holdBack() (again <-chan struct{}) {
	if s.heldSince.IsZero() {
		s.heldSince = time.Now()
		time.AfterFunc(maxHoldBack, s.own.wake)
	}
	if time.Since(s.heldSince) >= maxHoldBack {
		return s.leave()
	}
	return s.feed.backlog.confirmed.Next()
}

// applyLocked appends those events of the next update that the client needs, and advances its cursors and checkpoint.
func (s *subscription) applyLocked(u *update, events []partition.Event) []partition.Event {
	for i := range u.events {
		e := &u.events[i]
		switch {
		case s.hasReached(e.Partition, e.cursor): // its own polls have sent this
		case e.supersededBy != 0:
			s.owed[e.Partition] = max(s.owed[e.Partition], e.supersededBy)
			s.maxOwed = max(s.maxOwed, e.supersededBy)
		default:
			events = append(slices.Grow(events, len(u.events)-i), e.agedSince(u.fetchedAt))
		}
	}

	for _, m := range u.moves {
		if s.owed[m.partition] <= s.next {
			s.moveCursor(m.partition, m.to)
		}
	}
	if s.maxOwed <= s.next {
		s.closed = max(s.closed, u.closed)
	}

	s.heldSince = time.Time{}
	return events
}

// hasReached reports whether the changefeed's cursor in a partition is known to be at or after another one.
func (s *subscription) hasReached(p partition.ID, other rpc.Cursor) bool {
	own := &s.own.parts[p].cursor
	areEntries := own.Kind == rpc.AfterEntry && other.Kind == rpc.AfterEntry
	return areEntries && own.Entry.Term == other.Entry.Term && own.Entry.Seq >= other.Entry.Seq
}

func (s *subscription) moveCursor(p partition.ID, to rpc.Cursor) {
	if !s.hasReached(p, to) {
		s.own.parts[p].cursor = to
	}
}

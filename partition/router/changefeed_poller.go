package router

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/rpc"
)

// A poller fetches the changes at one primary for many changefeeds. Each of them is in one of three states with it:
//
//	parked ──its queue is sent──> behind ──a poll reaches the end of all logs──> live
//	  ^                                                                           │
//	  └───── its queue is full, its client reads for itself, or a poll falls short
//
// The live ones share a single long poll. Those that are behind share a few polls that do not wait: after a restart or
// a move they come in crowds, and at the same position. One that comes late for a poll from its position still
// gets that response (changefeed_recent.go). Two rules make all this safe:
//
//  1. No gap. A poll starts at the earliest position of its subscriptions. Each takes from the response only what
//     continues from its own cursor (poll.continues).
//
//  2. No step back. A response has the current values of the keys, and a subscription is in one poll at a time, so its
//     values only get newer. But a client also reads for itself: it lists after a reset, and gets large values. A poll
//     in flight meanwhile could bring older ones. So the subscription is parked until the client has read, and
//     then takes only a poll that was sent later.

// maxCatchUps limits a poller's open polls for the subscriptions that are behind. With only one, a client that resumes
// from far back would hold up those that start. A live poll that comes back full may add one.
const maxCatchUps = 4

// poller polls one primary for a fixed set of partitions. sharedFeed.mu guards it.
type poller struct {
	feed       *sharedFeed
	primary    partition.NodeID
	partitions []partition.ID
	ctx        context.Context
	stop       context.CancelFunc

	live     []*subscription // they wait for the next live poll
	livePoll *poll           // the open one, or nil
	behind   []*subscription // they wait for a poll, in order of arrival
	catchUps int             // open polls other than livePoll
	recent   recentPolls

	livePrefixes rpc.Prefixes // of the last live poll
	liveSetID    uint64       // the primary knows them by this

	isPaused bool // after a failure, those that are behind wait for the backoff
	backoff  Backoff
}

func newPoller(f *sharedFeed, primary partition.NodeID, partitions []partition.ID) *poller {
	ctx, stop := context.WithCancel(f.ctx)
	return &poller{feed: f, primary: primary, partitions: partitions, ctx: ctx, stop: stop}
}

func (p *poller) subscribe(cf *changefeed, at *position) *subscription {
	s := &subscription{changefeed: cf, poller: p, at: at}
	s.fallBehind()
	return s
}

// unsubscribe drops a subscription. If it is in an open poll, the end of that does so.
func (p *poller) unsubscribe(s *subscription) {
	s.ended = true
	p.live = slices.DeleteFunc(p.live, (*subscription).hasEnded)
	p.behind = slices.DeleteFunc(p.behind, (*subscription).hasEnded)
}

// startPolls starts all polls that are due.
func (p *poller) startPolls() {
	if p.ctx.Err() != nil {
		return
	}

	if len(p.live) > 0 {
		p.startLivePoll()
	}
	for len(p.behind) > 0 && p.catchUps < maxCatchUps && !p.isPaused {
		p.startCatchUp()
	}
}

// startLivePoll polls for all live subscriptions. If some have just caught up, it replaces the long poll, which lacks
// their prefixes. The new poll brings all to one position. It does not wait and is never replaced, so a stream of
// newcomers cannot starve the others.
func (p *poller) startLivePoll() {
	open := p.livePoll
	if open != nil && !open.req.Wait {
		return
	}
	if open != nil {
		open.cancel()
		p.recent.remove(open)
		p.live = append(slices.DeleteFunc(open.subscriptions, (*subscription).hasEnded), p.live...)
	}

	positions := positionsOf(p.live)
	from := positions[0]
	for _, at := range positions {
		if at.precedes(from) || failpoint.On(failpoint.ShareWithGap) {
			from = at
		}
	}

	p.livePoll = p.newPoll(from, p.live)
	p.livePoll.req.Wait = len(positions) == 1
	p.live = nil
	p.nameLivePrefixes()
	p.send(p.livePoll)
}

// nameLivePrefixes leaves the prefixes out of the live poll if they are those of the last one. Each change ends a live
// poll, and would otherwise pay for all idle watches.
func (p *poller) nameLivePrefixes() {
	f := p.feed
	isMainFeed := f.topic == topic{} // a primary remembers only one set for this node
	if f.routes.Level < partition.PrefixSetLevel || !isMainFeed {
		return
	}

	q := p.livePoll
	if slices.EqualFunc(q.prefixes, p.livePrefixes, bytes.Equal) {
		q.req.Prefixes = nil
	} else {
		p.livePrefixes = q.prefixes
		p.liveSetID = max(rand.Uint64(), 1)
	}
	q.req.Sender = f.r.cfg.Self
	q.req.SetID = p.liveSetID
}

// startCatchUp polls for the subscription that has waited longest, and for all others that the same poll can serve.
func (p *poller) startCatchUp() {
	from := p.behind[0].at
	// An older primary does not say where a change is in the log, so one who is ahead would get old changes again.
	servesLater := p.feed.routes.Level >= partition.SharedPollLevel

	var served, rest []*subscription
	for _, s := range p.behind {
		if s.at != from && slices.Equal(s.at.parts, from.parts) {
			s.at = from
		}

		if from.precedes(s.at) && (servesLater || s.at.precedes(from)) {
			served = append(served, s)
		} else {
			rest = append(rest, s)
		}
	}

	p.behind = rest
	p.catchUps++
	p.send(p.newPoll(from, served))
}

// send sends a poll in the background, and then handles its response, unless it was cancelled.
func (p *poller) send(q *poll) {
	f := p.feed
	routes := f.routes
	ctx, cancel := context.WithCancel(p.ctx)
	q.cancel = cancel
	q.sentAt = time.Now()
	p.recent.add(q)

	f.wg.Go(func() {
		defer cancel()
		q.call(ctx, f.r, routes)

		f.mu.Lock()
		defer f.mu.Unlock()
		if ctx.Err() == nil {
			p.handleResponse(q)
		}
	})
}

func (p *poller) handleResponse(q *poll) {
	wasLive := q == p.livePoll
	if wasLive {
		p.livePoll = nil
	} else {
		p.catchUps--
	}

	followers := len(p.feed.changefeeds) - 1
	p.recent.keep(q, min(followers*recentBytesPerFollower, maxRecentBytes)/len(p.feed.pollers))

	// Those for which a full response had nothing poll again at once, and by themselves. In the queue they would rejoin
	// the ones that have filled it, and a quiet watch would lag as much as the busiest.
	queued := p.behind
	p.behind = nil
	q.deliver(wasLive)
	if q.isFull() && len(p.behind) > 0 {
		p.startCatchUp()
	}
	p.behind = append(queued, p.behind...)

	if len(q.refused) > 0 || q.req.Closed == 0 { // a new cluster may be closing its first timestamp
		p.pause()
	} else if !p.isPaused {
		p.backoff = Backoff{}
	}
	p.startPolls()
}

// pause holds back those that are behind for the backoff, or until there is a new map.
func (p *poller) pause() {
	if p.isPaused {
		return
	}
	p.isPaused = true

	f := p.feed
	newMap := f.r.routes.Load().next // that of f.routes is closed already if the feed has yet to see a map
	f.wg.Go(func() {
		p.backoff.Wait(p.ctx, newMap) // nobody else uses it during the pause

		f.mu.Lock()
		defer f.mu.Unlock()
		p.isPaused = false
		p.startPolls()
	})
}

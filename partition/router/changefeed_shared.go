package router

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// When a node has several changefeeds of the same keys, one shared feed polls for all of them. It appends the responses
// to a backlog of bounded size, and never waits for a reader:
//
//	client <── changefeed <──┐
//	client <── changefeed <──┴── backlog <── shared feed ──> polls
//	client <── changefeed ─────────────────────────────────> polls     it starts, resumes, or has fallen behind
//
// Sharing only saves work. Each changefeed keeps its own cursors, and polls from there whenever the backlog cannot serve
// it. So its start, its resets and its end do not depend on the others. Two rules make the switch to the backlog safe:
//
//  1. No gap. A changefeed first marks the end of the backlog, and goes on polling until it has all that was committed
//     before that moment. Only then does it follow the backlog, from the mark.
//
//  2. No step back. A client may have a newer state of a key than the backlog: from its own polls, from a listing, or
//     from the read of a large value. Versions do not tell, since deletes have none and imports keep old ones. But the
//     newer state has an entry in the primary's log, which the shared feed will come to. So a changefeed takes an event
//     only when the shared feed has all that its partition had committed at the client's last read, and it skips each
//     event whose key occurs again later in the backlog.

// moment is a reading of a logical clock, which orders the steps of one node's changefeeds.
type moment uint64

// topic is what changefeeds must have in common to share. As the prefix is the same, no client gets a key for which it
// was not authorized.
type topic struct{ prefix, partitions string }

// sharedFeeds has the shared feeds of a node.
type sharedFeeds struct {
	clock atomic.Uint64

	mu      sync.Mutex
	byTopic map[topic]*sharedFeed
}

// now returns a moment after all that it has returned before.
func (s *sharedFeeds) now() moment { return moment(s.clock.Add(1)) }

// sharedFeed polls for all changefeeds of a topic. It runs from when there are two until there is none.
type sharedFeed struct {
	topic       topic
	subscribers atomic.Int64  // changes under sharedFeeds.mu
	started     chan struct{} // closed when the fields below are set

	backlog  *backlog
	poller   *poller
	stop     context.CancelFunc
	demanded atomic.Bool // see demand
}

// subscribe registers a changefeed, whose poller is own. The caller closes the subscription.
func (r *Router) subscribe(spec *partition.Feed, own *poller) *subscription {
	t := topic{prefix: string(spec.Prefix)}
	if spec.Partitions != nil {
		t.partitions = fmt.Sprint(spec.Partitions)
	}

	r.feeds.mu.Lock()
	defer r.feeds.mu.Unlock()
	f := r.feeds.byTopic[t]
	switch {
	case f == nil:
		f = &sharedFeed{topic: t, started: make(chan struct{})}
		r.feeds.byTopic[t] = f
	case !f.isStarted() && r.Map().Level >= rpc.ProgressLevel: // poller.confirm needs that level
		f.start(r, spec)
	}

	f.subscribers.Add(1)
	return &subscription{feeds: &r.feeds, feed: f, own: own}
}

// unsubscribe undoes subscribe. The last subscriber stops the feed, and waits for its polls.
func (s *sharedFeeds) unsubscribe(f *sharedFeed) {
	s.mu.Lock()
	isLast := f.subscribers.Add(-1) == 0
	if isLast {
		delete(s.byTopic, f.topic)
	}
	s.mu.Unlock()

	if isLast && f.isStarted() {
		f.stop()
		f.poller.wg.Wait()
	}
}

func (f *sharedFeed) start(r *Router, spec *partition.Feed) {
	ctx, stop := context.WithCancel(r.ctx)
	f.stop = stop
	f.poller = r.newPoller(ctx, spec, rpc.Cursor{Kind: rpc.AtEnd})
	f.backlog = newBacklog(len(f.poller.parts))
	f.poller.wg.Go(func() { f.run(r) })
	close(f.started)
}

func (f *sharedFeed) isStarted() bool {
	select {
	case <-f.started:
		return true
	default:
		return false
	}
}

// demand asks the feed to show in the backlog that it has all changes up to now, even if there are none.
func (f *sharedFeed) demand() {
	f.demanded.Store(true)
	f.poller.wake()
}

// run fills the backlog. It never gives up, because each changefeed decides that for itself.
func (f *sharedFeed) run(r *Router) {
	p := f.poller
	advanced := r.checkpoints.advanced.Next()
	var demandedAt moment

	for {
		subscribers := int(f.subscribers.Load())
		p.bufferBytes = changefeedBufferBytes * max(1, subscribers/4) // larger responses leave fewer values out
		routes := r.routes.Load()
		p.startPolls(routes)
		if f.demanded.Swap(false) {
			demandedAt = r.feeds.now()
		}
		p.confirm(demandedAt)

		var events []partition.Event
		select {
		case resp := <-p.responses:
			events = p.handleResponse(routes, resp)
		case <-p.confirmed:
		case <-advanced:
			advanced = r.checkpoints.advanced.Next()
		case <-routes.next:
		case <-p.ctx.Done():
			return
		}

		closed := p.closedUpTo(routes)
		f.backlog.append(events, p.parts, closed, subscribers)
	}
}

package router

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// poller fetches the changes under a prefix from the primaries, for a changefeed or for a sharedFeed. The goroutine of
// its owner calls startPolls, waits for responses, confirmed or a new map, and repeats that.
type poller struct {
	r           *Router
	ctx         context.Context
	prefix      []byte
	bufferBytes int  // roughly limits the responses of all primaries together
	synced      bool // the primary of each partition has responded
	parts       []partitionState

	wg           sync.WaitGroup
	polls        map[partition.NodeID]*openPoll // at most one for each primary
	needsBackoff map[partition.NodeID]bool      // the node's last poll failed or was partly refused
	responses    chan *openPoll
	confirmed    chan struct{} // capacity 1; see confirm
}

// partitionState is a poller's progress in one partition.
type partitionState struct {
	wanted bool
	cursor rpc.Cursor
	// closed is the timestamp up to which all changes were sent; 0 until the primary first responds.
	// Invariant: it never falls, and no checkpoint exceeds that of a wanted partition.
	closed   partition.Stamp
	polledAt moment    // currentAt, by the polls that have returned
	poll     *openPoll // the poll that covers the partition, or nil
}

// currentAt returns a moment such that all changes that were committed before it have been fetched.
func (p *partitionState) currentAt() moment {
	if p.poll == nil {
		return p.polledAt
	}
	return max(p.polledAt, moment(p.poll.idleAt.Load()))
}

// openPoll is a poll in flight, and then its result.
type openPoll struct {
	to     partition.NodeID
	ctx    context.Context
	cancel context.CancelFunc
	sentAt moment
	req    rpc.Poll
	err    error

	// Only for a poll with an ID, which stays open until there is a change:
	closed  atomic.Uint64      // a partition.Stamp up to which the primary has seen no change
	idleAt  atomic.Uint64      // a moment up to which the primary has seen no change
	probing atomic.Bool        // poller.probe is running
	abort   context.CancelFunc // fails the poll, so that the poller polls again
	missed  bool               // absent from the last rpc.Progress response; guarded by checkpoints.advanceMu
}

// failed reports whether the primary could not read one of the poll's parts.
func (p *openPoll) failed(part *rpc.Part) bool { return p.err != nil || part.State == rpc.Refused }

// newPoller returns a poller that starts at from in each partition. Its polls end with ctx.
func (r *Router) newPoller(ctx context.Context, spec *partition.Feed, from rpc.Cursor) *poller {
	parts := make([]partitionState, len(r.Map().Table))
	for i := range parts {
		parts[i] = partitionState{wanted: spec.Partitions == nil, cursor: from}
	}
	for _, p := range spec.Partitions {
		parts[p].wanted = true
	}

	return &poller{
		r: r, ctx: ctx, prefix: slices.Clone(spec.Prefix), bufferBytes: changefeedBufferBytes, parts: parts,
		polls: make(map[partition.NodeID]*openPoll), needsBackoff: make(map[partition.NodeID]bool),
		responses: make(chan *openPoll), confirmed: make(chan struct{}, 1),
	}
}

// startPolls polls the primaries of all partitions that no open poll covers. A new poll replaces an open one to
// the same node, so there is one poll per node however often partitions move.
func (f *poller) startPolls(routes *Routes) {
	due := make(map[partition.NodeID]*openPoll)
	for i := range f.parts {
		p := &f.parts[i]
		primary := routes.Table[i].Primary
		if !f.shouldPoll(p) {
			continue
		}

		if p.poll != nil && p.poll.to != primary {
			p.poll = nil
		}
		if p.poll == nil {
			due[primary] = nil
		}
	}
	if len(due) == 0 {
		return
	}

	for to := range due {
		old := f.polls[to]
		if old != nil {
			old.cancel()
		}

		due[to] = &openPoll{to: to, req: rpc.Poll{
			Version: routes.Version, Wait: f.synced, Prefix: f.prefix,
			Bytes: min(f.bufferBytes/len(routes.Peers), changefeedBufferBytes),
		}}
		if f.synced && routes.Level >= rpc.ProgressLevel {
			due[to].req.ID = 1 + rand.Uint64N(math.MaxUint64)
		}
		f.polls[to] = due[to]
	}

	for i := range f.parts {
		p := &f.parts[i]
		next := due[routes.Table[i].Primary]
		if next != nil && f.shouldPoll(p) {
			p.poll = next
			next.req.Parts = append(next.req.Parts, rpc.Part{Partition: partition.ID(i), At: p.cursor})
		}
	}

	for _, p := range due {
		f.send(routes, p)
	}
}

// shouldPoll reports whether to poll a partition now. Until the poller is synced, a partition that has
// responded is not polled again, so that the initial state comes before later changes.
func (f *poller) shouldPoll(p *partitionState) bool {
	return p.wanted && (f.synced || p.closed == 0)
}

// send sends a poll in the background, and delivers its result to responses.
func (f *poller) send(routes *Routes, p *openPoll) {
	ctx, cancel := context.WithCancel(f.ctx)
	p.ctx = ctx
	p.cancel = cancel
	p.sentAt = f.r.feeds.now()

	backoff := Backoff{last: maxBackoff}
	delay := f.needsBackoff[p.to]
	delete(f.needsBackoff, p.to)

	f.wg.Go(func() {
		defer cancel()
		if delay && !backoff.Wait(ctx, routes.next) {
			return
		}

		callCtx, done := context.WithTimeout(ctx, f.r.cfg.Timeout)
		if p.req.ID != 0 {
			callCtx, done = context.WithCancel(ctx)
			p.abort = done
			f.r.checkpoints.add(p)
			defer f.r.checkpoints.remove(p)
		}
		defer done()

		p.err = f.r.call(rpc.NewCaller(callCtx), routes, p.req.Parts[0].Partition, &p.req)
		select {
		case f.responses <- p:
		case <-ctx.Done():
		}
	})
}

// stopPolls cancels all polls. A response that still arrives has no effect.
func (f *poller) stopPolls() {
	for _, p := range f.polls {
		p.cancel()
	}
	clear(f.polls)

	for i := range f.parts {
		f.parts[i].poll = nil
	}
}

// handleResponse advances the cursors, and returns the events of a primary's response. It skips partitions that a
// newer poll has taken over, because their part may be older than what the client already has.
func (f *poller) handleResponse(routes *Routes, resp *openPoll) (events []partition.Event) {
	if f.polls[resp.to] == resp {
		delete(f.polls, resp.to)
	}

	for i := range resp.req.Parts {
		part := &resp.req.Parts[i]
		p := &f.parts[part.Partition]
		if p.poll != resp {
			continue
		}

		p.polledAt = p.currentAt()
		p.poll = nil
		if resp.failed(part) || resp.req.Closed == 0 { // a new cluster may be closing its first timestamp
			f.needsBackoff[resp.to] = true
		}
		if resp.err != nil {
			continue
		}

		if part.Moved || part.State == rpc.Complete { // otherwise keep p.cursor, which closedUpTo may have advanced
			p.cursor = part.At
		}
		events = appendEvents(events, part, routes.Cluster)
		if part.State == rpc.Complete || part.State == rpc.Truncated {
			p.closed = max(p.closed, resp.req.Closed)
			p.polledAt = max(p.polledAt, resp.sentAt)
		}
	}

	f.synced = f.synced || f.allResponded()
	return events
}

// appendEvents appends the events for one partition of a response.
func appendEvents(list []partition.Event, p *rpc.Part, cluster partition.ClusterID) []partition.Event {
	if p.State == rpc.Truncated {
		return append(list, partition.Event{
			Kind: partition.EventReset, Partition: p.Partition, Checkpoint: partition.Checkpoint{Cluster: cluster},
		})
	}

	for i := range p.Changes {
		e := partition.Event{Kind: partition.EventPut, Partition: p.Partition, Item: p.Changes[i].Listed}
		if p.Changes[i].Deleted {
			e.Kind = partition.EventDelete
		}
		list = append(list, e)
	}
	return list
}

func (f *poller) allResponded() bool {
	return !slices.ContainsFunc(f.parts, func(p partitionState) bool { return p.wanted && p.closed == 0 })
}

func isReset(e partition.Event) bool { return e.Kind == partition.EventReset }

// closedUpTo returns the closed timestamp up to which all changes have been fetched.
func (f *poller) closedUpTo(routes *Routes) partition.Stamp {
	upto := routes.Stamp
	for i := range f.parts {
		p := &f.parts[i]
		if p.poll != nil {
			closed := partition.Stamp(p.poll.closed.Load())
			if closed > p.closed {
				p.closed = closed
				p.cursor = rpc.Cursor{Kind: rpc.AfterStamp, Stamp: closed} // where the next poll starts
			}
		}

		if p.wanted {
			upto = min(upto, p.closed)
		}
	}
	return upto
}

// confirm reports whether all changes that were committed before a moment have been fetched. If that is not known yet,
// the owner calls it again after each response, and after each signal on confirmed.
func (f *poller) confirm(at moment) bool {
	current := true
	for i := range f.parts {
		p := &f.parts[i]
		if !p.wanted || p.currentAt() >= at {
			continue
		}

		current = false
		poll := p.poll
		if poll != nil && poll.req.ID != 0 && !poll.probing.Swap(true) {
			f.wg.Go(func() { f.probe(poll) })
		}
	}
	return current
}

// probe asks a primary whether a poll is idle, until it is or has returned. It pauses first, because under load the
// poll returns by itself. A new poll would be no substitute: only the open one can skip unrelated writes.
func (f *poller) probe(p *openPoll) {
	var backoff Backoff
	for backoff.Wait(p.ctx, nil) {
		askedAt := f.r.feeds.now()
		resp, err := f.r.callProgress(p.ctx, p.to, p)
		if err == nil && len(resp.Polls) > 0 {
			p.idleAt.Store(uint64(askedAt))
			p.probing.Store(false)
			f.wake()
			return
		}
	}
}

// wake makes the owner call confirm again. Any goroutine may call it.
func (f *poller) wake() {
	select {
	case f.confirmed <- struct{}{}:
	default:
	}
}

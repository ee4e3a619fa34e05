package router

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// A feed tells a client of the changes of the whole cluster. The node that the client is connected to polls
// all primaries (rpc.Poll), each about its partitions, and passes on what they answer:
//
//	client <── feed ──> poll to node 1   "partitions 0, 3, 6, ... after the entries 7/300, 7/12, ..."
//	                └─> poll to node 2   "partitions 1, 4, 7, ... "
//
// The node keeps only the feed's position in each log. So a client that reads slowly takes no memory, because
// a primary is polled again only when its last answer is on the way to the client.
//
// A client that connects again, to any node, cannot send a thousand positions. It sends one stamp that an
// earlier feed has sent: the client has all changes up to this stamp. That is also a promise about later
// writes. No partition may give such a stamp any more, whichever node becomes its primary, and however far
// behind that node's clock is. So these stamps are closed in the map, which every later primary has
// (fsm.Raft.CloseStamp). Each primary finds the position in its log from which all stamps are higher.

// changefeedBufferBytes is about how much memory the answers that wait for the client may take, for all primaries
// together.
const changefeedBufferBytes = 64 << 10

// Feed passes the changes of the whole cluster to f, one or more at a time. It goes on until ctx ends, f
// returns an error, or the node stops, and returns the reason. f may be slow. partition.ErrUnavailable before
// the first event: some partition cannot be read.
//
// It begins with the changes since of.Since, or with an EventReset for all keys. An EventSynced then says
// that the feed is up to date. For each key the feed sends the latest state at least once, and never an older
// state after a newer one.
func (r *Router) Feed(ctx context.Context, spec partition.Feed, f func([]partition.Event) error) error {
	retry := r.newRetrier(ctx)
	routes, err := retry.routes()
	if err != nil {
		return err
	}
	if r.closed.age() > checkpointInterval || spec.Since.Stamp > routes.Stamp {
		r.closeStamp(ctx, time.Second) // if this is not possible now, the first checkpoint is an older one
		routes = r.routes.Load()
	}
	cf := &changefeed{
		r: r, spec: &spec, emit: f, start: retry.Begun, parts: make([]partitionState, len(routes.Table)),
		polls: make(map[partition.NodeID]*openPoll), needsBackoff: make(map[partition.NodeID]bool), responses: make(chan *openPoll),
	}
	from := rpc.Place{Kind: rpc.AtEnd}
	resumes := spec.Since.Cluster == routes.Cluster && spec.Since.Stamp <= routes.Stamp
	if resumes {
		from = rpc.Place{Kind: rpc.AfterStamp, Stamp: spec.Since.Stamp}
	}
	cf.resetAll = !resumes && !spec.FromNow
	for i := range cf.parts {
		cf.parts[i] = partitionState{wanted: spec.Partitions == nil, cursor: from}
	}
	if err := routes.Has(spec.Partitions...); err != nil {
		return err
	}
	for _, p := range spec.Partitions {
		cf.parts[p].wanted = true
	}
	cf.ctx, cf.cancel = context.WithCancel(ctx)
	defer cf.wg.Wait()
	defer cf.cancel()
	return cf.run()
}

// changefeed is the feed of one client.
type changefeed struct {
	r        *Router
	spec     *partition.Feed
	emit     func([]partition.Event) error
	start    time.Time
	resetAll bool // it begins with all keys that exist
	synced   bool // it has sent everything that existed when it began
	parts    []partitionState

	ctx          context.Context
	cancel       context.CancelFunc
	wg           sync.WaitGroup
	polls        map[partition.NodeID]*openPoll // open polls, one to each primary
	needsBackoff map[partition.NodeID]bool      // the last answer lacked partitions, so the next poll waits a bit
	responses    chan *openPoll
}

// partitionState is the state of a feed in one partition.
type partitionState struct {
	wanted bool
	cursor rpc.Place
	closed partition.Stamp // everything up to here was sent; 0: the primary has not answered yet
	poll   *openPoll       // the open poll that asks for more; nil: none
}

// openPoll is an open poll.
type openPoll struct {
	to     partition.NodeID
	cancel context.CancelFunc
	req    rpc.Poll
	err    error

	// For a poll with an ID, which waits until there is news:
	closed atomic.Uint64      // a partition.Stamp: up to here the primary has nothing to tell
	abort  context.CancelFunc // ends the poll with an error, so the feed polls again
	missed bool               // the last rpc.Quiet has not named it; checkpoints.moving guards missed
}

func (f *changefeed) run() error {
	checkpoint := time.NewTicker(checkpointInterval)
	defer checkpoint.Stop()
	syncTimeout := time.NewTimer(f.r.cfg.Timeout)
	defer syncTimeout.Stop()
	for {
		routes := f.r.routes.Load()
		f.startPolls(routes)
		var err error
		select {
		case p := <-f.responses:
			err = f.handleResponse(routes, p)
		case <-routes.next:
		case <-checkpoint.C:
			if f.synced {
				err = f.emit([]partition.Event{f.checkpoint(routes)})
			}
			f.wg.Go(func() { f.r.advanceCheckpoints(f.ctx) })
		case <-syncTimeout.C:
			if !f.synced {
				err = fmt.Errorf("%w: some partitions cannot be read at present", partition.ErrUnavailable)
			}
		case <-f.ctx.Done():
			err = context.Cause(f.ctx)
		case <-f.r.ctx.Done():
			err = fmt.Errorf("%w: the node stops, or joins or leaves a cluster", partition.ErrUnavailable)
		}
		if err != nil {
			return err
		}
	}
}

// startPolls polls the primaries of all partitions that no open poll asks for. It replaces an open poll to the same
// node. So there is one poll for each node, however often partitions move.
func (f *changefeed) startPolls(routes *Routes) {
	due := make(map[partition.NodeID]*openPoll)
	for i := range f.parts {
		p, primary := &f.parts[i], routes.Table[i].Primary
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
		if old := f.polls[to]; old != nil {
			old.cancel()
		}
		due[to] = &openPoll{to: to, req: rpc.Poll{
			Version: routes.Version, Wait: f.synced, Prefix: f.spec.Prefix, Bytes: changefeedBufferBytes / len(routes.Peers),
		}}
		if f.synced && routes.Level >= rpc.ProgressLevel {
			due[to].req.ID = 1 + rand.Uint64N(math.MaxUint64)
		}
		f.polls[to] = due[to]
	}
	for i := range f.parts {
		p := &f.parts[i]
		if next := due[routes.Table[i].Primary]; next != nil && f.shouldPoll(p) {
			p.poll = next
			next.req.Parts = append(next.req.Parts, rpc.Part{Partition: partition.ID(i), At: p.cursor})
		}
	}
	for _, p := range due {
		f.send(routes, p)
	}
}

// shouldPoll reports whether the feed wants more of a partition now. At first each primary is asked once, so that
// the keys that exist when the feed begins come before later changes.
func (f *changefeed) shouldPoll(p *partitionState) bool {
	return p.wanted && (f.synced || p.closed == 0)
}

// send sends a poll, and passes its answer to run.
func (f *changefeed) send(routes *Routes, p *openPoll) {
	ctx, cancel := context.WithCancel(f.ctx)
	p.cancel = cancel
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

// handleResponse passes a primary's answer to the client. It drops the answer for each partition that another poll has
// asked for since, because that part may be older than what the client already has.
func (f *changefeed) handleResponse(routes *Routes, resp *openPoll) error {
	if f.polls[resp.to] == resp {
		delete(f.polls, resp.to)
	}
	var events []partition.Event
	truncated := false
	for i := range resp.req.Parts {
		part := &resp.req.Parts[i]
		p := &f.parts[part.Partition]
		if p.poll != resp {
			continue
		}
		p.poll = nil
		if resp.err != nil || part.State == rpc.Refused {
			f.needsBackoff[resp.to] = true
			if reason := f.r.cfg.WhyUnserved(part.Partition, time.Since(f.start)); reason != nil && !f.synced {
				return fmt.Errorf("%w: %w", partition.ErrUnavailable, reason)
			}
		}
		if resp.err != nil {
			continue
		}
		if part.Moved || part.State == rpc.Complete { // else p.at may be a later one, from checkpoint
			p.cursor = part.At
		}
		events = appendEvents(events, part, routes.Cluster)
		if part.State == rpc.Complete || part.State == rpc.Cut {
			p.closed = max(p.closed, resp.req.Closed)
		}
		truncated = truncated || part.State == rpc.Cut
	}
	if !f.synced && f.allResponded() {
		f.synced = true
		if f.resetAll {
			events = append(events, partition.Event{
				Kind: partition.EventReset, All: true, Checkpoint: partition.Checkpoint{Cluster: routes.Cluster},
			})
		}
		events = append(events, f.checkpoint(routes))
	} else if f.synced && truncated {
		events = append(events, f.checkpoint(routes))
	}
	if len(events) == 0 {
		return nil
	}
	return f.emit(events)
}

// appendEvents appends the events for a primary's answer about one partition.
func appendEvents(list []partition.Event, p *rpc.Part, cluster partition.ClusterID) []partition.Event {
	if p.State == rpc.Cut {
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

func (f *changefeed) allResponded() bool {
	return !slices.ContainsFunc(f.parts, func(p partitionState) bool { return p.wanted && p.closed == 0 })
}

// checkpoint returns the event that says up to which stamp the client has all changes.
func (f *changefeed) checkpoint(routes *Routes) partition.Event {
	upto := partition.Checkpoint{Cluster: routes.Cluster, Stamp: routes.Stamp}
	for i := range f.parts {
		p := &f.parts[i]
		if p.poll != nil {
			if closed := partition.Stamp(p.poll.closed.Load()); closed > p.closed {
				p.closed, p.cursor = closed, rpc.Place{Kind: rpc.AfterStamp, Stamp: closed} // for the next primary
			}
		}
		if p.wanted {
			upto.Stamp = min(upto.Stamp, p.closed)
		}
	}
	return partition.Event{Kind: partition.EventSynced, Checkpoint: upto}
}

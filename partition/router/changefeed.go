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

// A changefeed streams the changes of the whole cluster to one client; users know it as a watch. The node that the
// client is connected to polls every primary for its partitions (rpc.Poll) and forwards the responses:
//
//	client <── changefeed ──> poll to node 1   "partitions 0, 3, 6, ... after the entries 7/300, 7/12, ..."
//	                      └─> poll to node 2   "partitions 1, 4, 7, ... "
//
// The node keeps only a cursor into each log. A primary is polled again only once its last response is on its way
// to the client, so a slow client causes backpressure and not buffering.
//
// A client that reconnects, to any node, cannot send a thousand cursors. It sends a single timestamp instead, the
// checkpoint up to which it has all changes. That works only if no partition ever again assigns a timestamp at or
// below it, whichever node becomes its primary and however far that node's clock lags. So a checkpoint is always a
// closed timestamp, recorded in the partition map, which every later primary has (fsm.Raft.CloseStamp). To resume,
// each primary finds the position in its log after which all timestamps are higher.

// changefeedBufferBytes roughly limits the memory of the responses that wait for one client, over all primaries.
const changefeedBufferBytes = 64 << 10

// Feed runs a changefeed: it passes the changes of the whole cluster to f, one or more at a time. f may be slow.
// Feed runs until ctx is done, f fails or the node stops, and returns the reason. It returns
// partition.ErrUnavailable before the first event if some partition cannot be read, and later if none can.
//
// It starts with the changes after spec.Since, or with an EventReset for all keys. An EventSynced then says that
// the client has caught up. The latest state of each key is delivered at least once, and an older state never
// follows a newer one.
func (r *Router) Feed(ctx context.Context, spec partition.Feed, f func([]partition.Event) error) error {
	retry := r.newRetrier(ctx)
	routes, err := retry.routes()
	if err != nil {
		return err
	}

	if r.closed.age() > checkpointInterval || spec.Since.Stamp > routes.Stamp {
		r.closeStamp(ctx, time.Second) // if this fails, the first checkpoint is just an older one
		routes = r.routes.Load()
	}

	cf := &changefeed{
		r: r, spec: &spec, emit: f, start: retry.Start, parts: make([]partitionState, len(routes.Table)),
		polls: make(map[partition.NodeID]*openPoll), needsBackoff: make(map[partition.NodeID]bool), responses: make(chan *openPoll),
	}

	from := rpc.Cursor{Kind: rpc.AtEnd}
	resumes := spec.Since.Cluster == routes.Cluster && spec.Since.Stamp <= routes.Stamp
	if resumes {
		from = rpc.Cursor{Kind: rpc.AfterStamp, Stamp: spec.Since.Stamp}
	}
	cf.resetAll = !resumes && !spec.FromNow

	for i := range cf.parts {
		cf.parts[i] = partitionState{wanted: spec.Partitions == nil, cursor: from}
	}
	if err := routes.CheckPartitions(spec.Partitions...); err != nil {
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

// changefeed is the state of one call of Router.Feed.
type changefeed struct {
	r        *Router
	spec     *partition.Feed
	emit     func([]partition.Event) error
	start    time.Time
	resetAll bool // the client cannot resume, and has to start by listing all keys
	synced   bool // the client has caught up with the state at the start
	parts    []partitionState

	ctx          context.Context
	cancel       context.CancelFunc
	wg           sync.WaitGroup
	polls        map[partition.NodeID]*openPoll // at most one for each primary
	needsBackoff map[partition.NodeID]bool      // the node's last poll failed or was partly refused
	responses    chan *openPoll
}

// partitionState is a changefeed's progress in one partition.
type partitionState struct {
	wanted bool
	cursor rpc.Cursor
	// closed is the timestamp up to which all changes were sent; 0 until the primary first responds.
	// Invariant: it never falls, and no checkpoint exceeds that of a wanted partition.
	closed partition.Stamp
	poll   *openPoll // the poll that covers the partition, or nil
}

// openPoll is a poll in flight, and then its result.
type openPoll struct {
	to     partition.NodeID
	cancel context.CancelFunc
	req    rpc.Poll
	err    error

	// Only for a poll with an ID, which stays open until there is a change:
	closed atomic.Uint64      // a partition.Stamp up to which the primary has seen no change
	abort  context.CancelFunc // fails the poll, so that the changefeed polls again
	missed bool               // absent from the last rpc.Progress response; guarded by checkpoints.advanceMu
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
			err = f.cutOffErr()
			if err == nil && f.synced {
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

// cutOffErr returns an error if this node reaches none of the wanted partitions. The client must then try another
// node: checkpoints alone would make it believe that nothing changes.
func (f *changefeed) cutOffErr() error {
	var reason error
	for i := range f.parts {
		if !f.parts[i].wanted {
			continue
		}
		reason = f.r.cfg.UnservedErr(partition.ID(i), 0)
		if reason == nil {
			return nil
		}
	}
	return fmt.Errorf("%w: %w", partition.ErrUnavailable, reason)
}

// startPolls polls the primaries of all partitions that no open poll covers. A new poll replaces an open one to
// the same node, so there is one poll per node however often partitions move.
func (f *changefeed) startPolls(routes *Routes) {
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
			Version: routes.Version, Wait: f.synced, Prefix: f.spec.Prefix, Bytes: changefeedBufferBytes / len(routes.Peers),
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

// shouldPoll reports whether to poll a partition now. Until the changefeed is synced, a partition that has
// responded is not polled again, so that the initial state comes before later changes.
func (f *changefeed) shouldPoll(p *partitionState) bool {
	return p.wanted && (f.synced || p.closed == 0)
}

// send sends a poll in the background, and delivers its result to run.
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

// handleResponse forwards a primary's response to the client. It skips partitions that a newer poll has taken
// over, because their part may be older than what the client already has.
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
			reason := f.r.cfg.UnservedErr(part.Partition, time.Since(f.start))
			if reason != nil && !f.synced {
				return fmt.Errorf("%w: %w", partition.ErrUnavailable, reason)
			}
		}
		if resp.err != nil {
			continue
		}

		if part.Moved || part.State == rpc.Complete { // otherwise keep p.cursor, which checkpoint may have advanced
			p.cursor = part.At
		}
		events = appendEvents(events, part, routes.Cluster)
		if part.State == rpc.Complete || part.State == rpc.Truncated {
			p.closed = max(p.closed, resp.req.Closed)
		}
		truncated = truncated || part.State == rpc.Truncated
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

func (f *changefeed) allResponded() bool {
	return !slices.ContainsFunc(f.parts, func(p partitionState) bool { return p.wanted && p.closed == 0 })
}

// checkpoint returns the event that reports the timestamp up to which the client has all changes.
func (f *changefeed) checkpoint(routes *Routes) partition.Event {
	upto := partition.Checkpoint{Cluster: routes.Cluster, Stamp: routes.Stamp}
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
			upto.Stamp = min(upto.Stamp, p.closed)
		}
	}
	return partition.Event{Kind: partition.EventSynced, Checkpoint: upto}
}

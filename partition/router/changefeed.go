package router

import (
	"context"
	"fmt"
	"slices"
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
// to the client, so a slow client causes backpressure and not buffering. Changefeeds of the same keys share their
// polls for as long as they keep up: see changefeed_shared.go.
//
// A client that reconnects, to any node, cannot send a thousand cursors. It sends a single timestamp instead, the
// checkpoint up to which it has all changes. That works only if no partition ever again assigns a timestamp at or
// below it, whichever node becomes its primary and however far that node's clock lags. So a checkpoint is always a
// closed timestamp, recorded in the partition map, which every later primary has (fsm.Raft.CloseStamp). To resume,
// each primary finds the position in its log after which all timestamps are higher.

// changefeedBufferBytes roughly limits the memory of the responses that wait for one client, over all primaries.
const changefeedBufferBytes = 64 << 10

// Feed runs a changefeed: it passes the changes of the whole cluster to f, one or more at a time. f may be slow,
// and must not modify keys and values. Feed runs until ctx is done, f fails or the node stops, and returns the reason.
// It returns partition.ErrUnavailable before the first event if some partition cannot be read, and later if none can.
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

	if err := routes.CheckPartitions(spec.Partitions...); err != nil {
		return err
	}

	from := rpc.Cursor{Kind: rpc.AtEnd}
	resumes := spec.Since.Cluster == routes.Cluster && spec.Since.Stamp <= routes.Stamp
	if resumes {
		from = rpc.Cursor{Kind: rpc.AfterStamp, Stamp: spec.Since.Stamp}
	}

	ctx, cancel := context.WithCancel(ctx)
	cf := &changefeed{poller: r.newPoller(ctx, &spec, from), emit: f, start: retry.Start, resetAll: !resumes && !spec.FromNow}
	cf.sharing = r.subscribe(&spec, cf.poller)
	defer cf.sharing.close()
	defer cf.wg.Wait()
	defer cancel()
	return cf.run()
}

// changefeed is the state of one call of Router.Feed.
type changefeed struct {
	*poller  // it has no polls while the changefeed follows the shared feed
	sharing  *subscription
	emit     func([]partition.Event) error
	start    time.Time
	resetAll bool // the client cannot resume, and has to start by listing all keys
}

func (f *changefeed) run() error {
	checkpoint := time.NewTicker(checkpointInterval)
	defer checkpoint.Stop()
	syncTimeout := time.NewTimer(f.r.cfg.Timeout)
	defer syncTimeout.Stop()

	for {
		routes := f.r.routes.Load()
		if !f.sharing.isFollowing() {
			f.startPolls(routes)
		}

		again, err := f.sharing.step(f.emit)
		if err != nil {
			return err
		}

		select {
		case <-again:
		case <-f.confirmed:
		case p := <-f.responses:
			err = f.forward(routes, p)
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

// forward sends a primary's response to the client.
func (f *changefeed) forward(routes *Routes, resp *openPoll) error {
	starting := !f.synced
	if starting {
		if err := f.unservedErr(resp); err != nil {
			return err
		}
	}

	events := f.handleResponse(routes, resp)
	if starting && f.synced && f.resetAll {
		events = append(events, partition.Event{
			Kind: partition.EventReset, All: true, Checkpoint: partition.Checkpoint{Cluster: routes.Cluster},
		})
	}
	if f.synced && (starting || slices.ContainsFunc(events, isReset)) {
		events = append(events, f.checkpoint(routes))
	}

	if len(events) == 0 {
		return nil
	}
	return f.emit(events)
}

// unservedErr returns an error if a poll has failed in a partition for which a retry would not help.
func (f *changefeed) unservedErr(resp *openPoll) error {
	for i := range resp.req.Parts {
		part := &resp.req.Parts[i]
		if f.parts[part.Partition].poll != resp || !resp.failed(part) {
			continue
		}

		reason := f.r.cfg.UnservedErr(part.Partition, time.Since(f.start))
		if reason != nil {
			return fmt.Errorf("%w: %w", partition.ErrUnavailable, reason)
		}
	}
	return nil
}

// checkpoint returns the event that reports the timestamp up to which the client has all changes.
func (f *changefeed) checkpoint(routes *Routes) partition.Event {
	upto := max(f.closedUpTo(routes), f.sharing.closed)
	return partition.Event{Kind: partition.EventSynced, Checkpoint: partition.Checkpoint{Cluster: routes.Cluster, Stamp: upto}}
}

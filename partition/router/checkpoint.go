package router

import (
	"context"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/rpc"
)

// checkpointInterval is how often a changefeed sends its checkpoint, and how often the closed timestamp advances
// for it. The checkpoint doubles as a keepalive, by which a broken connection is detected.
const checkpointInterval = 15 * time.Second

// checkpoints advances the checkpoints of all changefeeds of this node. That takes two steps, each done once for
// all of them:
//
//  1. A Raft command closes a later timestamp in the map (Router.closeStamp).
//  2. One message to each primary finds the polls that have seen no change up to there (rpc.Progress).
//
// So an idle changefeed costs almost nothing, in a cluster of any size.
type checkpoints struct {
	advanceMu   sync.Mutex    // held by advanceCheckpoints; one run serves all changefeeds
	lastAdvance time.Time     // when the primaries were last queried; guarded by advanceMu
	advanced    notify.Signal // a primary has responded in step 2

	mu    sync.Mutex
	polls map[*openPoll]struct{} // open polls with an ID
}

func (c *checkpoints) add(p *openPoll) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.polls == nil {
		c.polls = make(map[*openPoll]struct{})
	}
	c.polls[p] = struct{}{}
}

func (c *checkpoints) remove(p *openPoll) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.polls, p)
}

// advanceCheckpoints runs both steps. It skips a step that was done in the last half interval, and does nothing
// while another call is running.
func (r *Router) advanceCheckpoints(ctx context.Context) {
	c := &r.checkpoints
	if !c.advanceMu.TryLock() {
		return
	}
	defer c.advanceMu.Unlock()

	if r.closed.age() > checkpointInterval/2 {
		r.closeStamp(ctx, checkpointInterval/2)
	}

	if time.Since(c.lastAdvance) < checkpointInterval/2 {
		return
	}
	c.lastAdvance = time.Now()

	byNode := make(map[partition.NodeID][]*openPoll)
	c.mu.Lock()
	for p := range c.polls {
		byNode[p.to] = append(byNode[p.to], p)
	}
	c.mu.Unlock()

	var wg sync.WaitGroup
	for to, polls := range byNode {
		wg.Go(func() { r.requestProgress(ctx, to, polls) })
	}
	wg.Wait()
}

// requestProgress advances the closed timestamp of those polls at a node that have seen no change. It aborts a poll
// that the node fails to report twice in a row.
func (r *Router) requestProgress(ctx context.Context, to partition.NodeID, polls []*openPoll) {
	req, err := r.callProgress(ctx, to, polls...)
	if err != nil {
		return // if the node has failed, a new map or the broken connection ends its polls
	}

	idle := make(map[uint64]bool, len(req.Polls))
	for _, id := range req.Polls {
		idle[id] = true
	}

	for _, p := range polls {
		switch {
		case idle[p.req.ID]:
			p.closed.Store(uint64(req.Closed))
			p.missed = false
		case p.missed:
			p.abort()
		default: // the poll may not have arrived yet, or its response may be on the way
			p.missed = true
		}
	}
	r.checkpoints.advanced.Fire()
}

// callProgress asks a node which of some polls have seen no change.
func (r *Router) callProgress(ctx context.Context, to partition.NodeID, polls ...*openPoll) (*rpc.Progress, error) {
	req := &rpc.Progress{Version: r.Map().Version}
	for _, p := range polls {
		req.Polls = append(req.Polls, p.req.ID)
	}

	ctx, cancel := context.WithTimeout(ctx, checkpointInterval/2)
	defer cancel()
	if to == r.cfg.Self {
		return req, r.cfg.Local.Execute(rpc.NewCaller(ctx), req)
	}

	resp, err := r.send(ctx, to, req)
	if err != nil {
		return nil, err
	}
	return req, rpc.DecodeResponse(req, resp)
}

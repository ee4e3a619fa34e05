package router

import (
	"context"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// checkpointInterval is how often a feed sends its checkpoint, and how often a stamp is closed for that. So
// every feed sends something that often, and a broken connection is noticed.
const checkpointInterval = 15 * time.Second

// checkpoints moves the checkpoints of all feeds of this node forward. Two things are needed for that, and
// both happen once for all feeds:
//
//	the map closes a later stamp         a Raft command (Router.closeStamp)
//	the primaries say which feeds have   one message to each primary (rpc.Quiet)
//	all changes up to this stamp
//
// So a feed without news costs nearly nothing, in a cluster of any size.
type checkpoints struct {
	advanceMu   sync.Mutex // held by advanceCheckpoints, because one attempt is enough for all feeds
	lastAdvance time.Time  // when it last asked the primaries; moving guards it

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

// advanceCheckpoints closes a stamp, and asks all primaries which feeds have all changes up to there. It does
// nothing if this happened a moment ago, or another call is about to do it.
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

// requestProgress asks a node which of the polls that wait there have nothing to tell.
func (r *Router) requestProgress(ctx context.Context, to partition.NodeID, polls []*openPoll) {
	req := &rpc.Quiet{Version: r.Map().Version}
	for _, p := range polls {
		req.Polls = append(req.Polls, p.req.ID)
	}
	callCtx, cancel := context.WithTimeout(ctx, checkpointInterval/2)
	defer cancel()
	var err error
	if to == r.cfg.Self {
		err = r.cfg.Here.Execute(rpc.NewCaller(callCtx), req)
	} else {
		var resp []byte
		if resp, err = r.send(callCtx, to, req); err == nil {
			err = rpc.DecodeResponse(req, resp)
		}
	}
	if err != nil {
		return // if the node is gone, the map or the connection ends the polls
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
		default: // it may have just arrived, or its answer is on the way
			p.missed = true
		}
	}
}

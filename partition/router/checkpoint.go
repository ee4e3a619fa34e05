package router

import (
	"context"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// checkpointEvery is how often a feed sends its checkpoint, and how often a stamp is closed for that. So
// every feed sends something that often, and a broken connection is noticed.
const checkpointEvery = 15 * time.Second

// checkpoints moves the checkpoints of all feeds of this node forward. Two things are needed for that, and
// both happen once for all feeds:
//
//	the map closes a later stamp         a Raft command (Router.closeStamp)
//	the primaries say which feeds have   one message to each primary (rpc.Quiet)
//	all changes up to this stamp
//
// So a feed without news costs nearly nothing, in a cluster of any size.
type checkpoints struct {
	moving sync.Mutex // held by moveCheckpoints, because one attempt is enough for all feeds
	moved  time.Time  // when it last asked the primaries; moving guards it

	mu    sync.Mutex
	polls map[*feedPoll]struct{} // open polls with an ID
}

func (c *checkpoints) add(p *feedPoll) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.polls == nil {
		c.polls = make(map[*feedPoll]struct{})
	}
	c.polls[p] = struct{}{}
}

func (c *checkpoints) remove(p *feedPoll) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.polls, p)
}

// moveCheckpoints closes a stamp, and asks all primaries which feeds have all changes up to there. It does
// nothing if this happened a moment ago, or another call is about to do it.
func (r *Router) moveCheckpoints(ctx context.Context) {
	c := &r.checkpoints
	if !c.moving.TryLock() {
		return
	}
	defer c.moving.Unlock()
	if r.closed.age() > checkpointEvery/2 {
		r.closeStamp(ctx, checkpointEvery/2)
	}
	if time.Since(c.moved) < checkpointEvery/2 {
		return
	}
	c.moved = time.Now()
	byNode := make(map[partition.NodeID][]*feedPoll)
	c.mu.Lock()
	for p := range c.polls {
		byNode[p.to] = append(byNode[p.to], p)
	}
	c.mu.Unlock()
	var wg sync.WaitGroup
	for to, polls := range byNode {
		wg.Go(func() { r.askQuiet(ctx, to, polls) })
	}
	wg.Wait()
}

// askQuiet asks a node which of the polls that wait there have nothing to tell.
func (r *Router) askQuiet(ctx context.Context, to partition.NodeID, polls []*feedPoll) {
	q := &rpc.Quiet{Version: r.Map().Version}
	for _, p := range polls {
		q.Polls = append(q.Polls, p.poll.ID)
	}
	limited, cancel := context.WithTimeout(ctx, checkpointEvery/2)
	defer cancel()
	var err error
	if to == r.cfg.Self {
		err = r.cfg.Here.Execute(rpc.NewCaller(limited), q)
	} else {
		var reply []byte
		if reply, err = r.send(limited, to, q); err == nil {
			err = rpc.DecodeResponse(q, reply)
		}
	}
	if err != nil {
		return // if the node is gone, the map or the connection ends the polls
	}
	quiet := make(map[uint64]bool, len(q.Polls))
	for _, id := range q.Polls {
		quiet[id] = true
	}
	for _, p := range polls {
		switch {
		case quiet[p.poll.ID]:
			p.closed.Store(uint64(q.Closed))
			p.missed = false
		case p.missed:
			p.giveUp()
		default: // it may have just arrived, or its answer is on the way
			p.missed = true
		}
	}
}

package router

import (
	"context"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/rpc"
)

// continuity decides whether a changefeed's checkpoint belongs to the cluster's present history.
//
// While all nodes are stopped, their disks may be restored from snapshots, and nothing on the disks says so. A client may
// then hold writes that the cluster has lost, even if its checkpoint is older than the snapshots. So a changefeed resumes
// only if some node has been running at every moment since the checkpoint.
//
// That is known only in memory. A node vouches for the timestamps that are closed while it runs. When it starts, it also
// takes over what its running peers vouch for, so the knowledge survives any number of rolling restarts.
type continuity struct {
	since atomic.Uint64             // the earliest partition.Timestamp that is covered; 0 if none is
	upAt  atomic.Pointer[time.Time] // when Routes.Up became true
}

// continuityGrace is how long a node that has started makes a changefeed wait for the peers' knowledge, instead of resetting it.
const continuityGrace = 2 * time.Second

// covers reports whether some node has been running at every moment since t was closed.
func (c *continuity) covers(t partition.Timestamp) bool {
	since := c.since.Load()
	return since != 0 && uint64(t) >= since
}

// extend covers the timestamps from t on. A t of 0 covers nothing.
func (c *continuity) extend(t partition.Timestamp) {
	for since := c.since.Load(); t != 0 && (since == 0 || uint64(t) < since); since = c.since.Load() {
		c.since.CompareAndSwap(since, uint64(t))
	}
}

// ContinuousSince returns the response to an rpc.Continuity.
func (r *Router) ContinuousSince() partition.Timestamp {
	return partition.Timestamp(r.continuity.since.Load())
}

// askForContinuity runs once, when this node is up. If no peer responds, the only harm is that some changefeeds are reset.
func (r *Router) askForContinuity(m *partition.Map) {
	for _, peer := range m.Peers {
		if peer.ID == r.cfg.Self || peer.Level < rpc.ContinuityLevel {
			continue
		}
		go func() {
			ctx, cancel := context.WithTimeout(r.ctx, r.cfg.Timeout)
			defer cancel()
			req := new(rpc.Continuity)
			if resp, err := r.send(ctx, peer.ID, req); err == nil && rpc.DecodeResponse(req, resp) == nil {
				r.continuity.extend(req.Since)
			}
		}()
	}
}

// Met records that a peer is running, because a message has arrived from it. The map does not prove that, since after a
// restore it lists the processes of the snapshots.
//
// A peer below rpc.ContinuityLevel cannot be asked, but its incarnation is the time of its start in Unix milliseconds, or 1
// if it has never restarted.
func (r *Router) Met(id partition.NodeID, inc partition.Incarnation) {
	m := r.Map()
	if m == nil || m.Level >= rpc.ContinuityLevel {
		return
	}
	if peer, ok := m.Peer(id); ok && peer.Level < rpc.ContinuityLevel {
		r.continuity.extend(partition.Timestamp(inc) * 1000)
	}
}

// isContinuousSince reports whether a changefeed may resume from the checkpoint t. The node must be up.
func (r *Router) isContinuousSince(ctx context.Context, t partition.Timestamp) bool {
	const poll = 20 * time.Millisecond
	for !r.continuity.covers(t) {
		mayLearnMore := len(r.Map().Peers) > 1 && time.Since(*r.continuity.upAt.Load()) < continuityGrace
		if !mayLearnMore || !notify.Sleep(ctx, poll) {
			return false
		}
	}
	return true
}

// coverCheckpoint closes a timestamp, and waits briefly until the map's closed timestamp is covered. Otherwise the first
// checkpoint after a restart would cause a second reset.
func (r *Router) coverCheckpoint(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	r.closeTimestamp(ctx, time.Second) // returns at once if another changefeed is closing one
	r.WaitFor(ctx, func(routes *Routes) bool { return r.continuity.covers(routes.Timestamp) })
}

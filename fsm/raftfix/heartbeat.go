package raftfix

import (
	"time"

	"github.com/hashicorp/raft"
)

// onHeartbeat responds immediately to a heartbeat of the current term, because Raft's main loop may be blocked on the
// disk for longer than the leader's lease. This is safe: the response only extends that lease, on which no safety
// property depends. The main loop still receives the heartbeat. onHeartbeat runs in the goroutine of the leader's
// stream.
func (r *Raft) onHeartbeat(rpc raft.RPC) {
	t := r.transport
	term := rpc.Command.(*raft.AppendEntriesRequest).Term
	if term != t.store.term.Load() || r.isStuck.Load() || t.store.hasFailed.Load() {
		select {
		case r.heartbeats <- rpc:
		case <-t.closing:
		}
		return
	}

	r.heartbeatAt.Store(new(time.Now()))
	select {
	case r.heartbeats <- raft.RPC{Command: rpc.Command, RespChan: make(chan raft.RPCResponse, 1)}:
	default: // an earlier heartbeat is still queued
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: t.header(), Term: term, LastLog: r.LastIndex(), Success: true}, nil)
}

// SetStuck marks this node's disk as hung, or clears the mark. While it is set, heartbeat responses wait for Raft's
// main loop, so that the leader notices the stall and continues without this node.
func (r *Raft) SetStuck(isStuck bool) { r.isStuck.Store(isStuck) }

// LastContact returns when this node last heard from a leader or gave its vote; zero if it never did.
func (r *Raft) LastContact() time.Time {
	last := r.Raft.LastContact()
	if at := r.heartbeatAt.Load(); at != nil && at.After(last) {
		return *at
	}
	return last
}

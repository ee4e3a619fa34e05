package raftfix

import (
	"time"

	"github.com/hashicorp/raft"
)

// onHeartbeat runs in the goroutine of the leader's stream. It responds at once to a heartbeat of the current term,
// because Raft's main loop may be waiting for a disk that is slower than the leader's lease. The response changes nothing
// here, and at the leader only that lease, on which no safety depends. The main loop still gets the heartbeat.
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
	default: // an earlier one still waits
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: t.header(), Term: term, LastLog: r.LastIndex(), Success: true}, nil)
}

// SetStuck sets whether the cluster should go on without this node, whose disk hangs. While it should, heartbeats wait
// for Raft's main loop, so that the leader notices.
func (r *Raft) SetStuck(isStuck bool) { r.isStuck.Store(isStuck) }

// LastContact returns when this node last heard from a leader or gave its vote; zero if it never did.
func (r *Raft) LastContact() time.Time {
	last := r.Raft.LastContact()
	if at := r.heartbeatAt.Load(); at != nil && at.After(last) {
		return *at
	}
	return last
}

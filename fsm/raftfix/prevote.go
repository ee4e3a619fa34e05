package raftfix

import (
	"cmp"
	"strconv"

	"github.com/hashicorp/raft"
)

// answerPreVote responds to a pre-vote request. If the request must be rejected anyway, it does not wait for Raft's main
// loop, which may be blocked on the disk: the candidate would take this node for dead, and ignore its veto.
func (r *Raft) answerPreVote(rpc raft.RPC, c *raft.RequestPreVoteRequest) {
	if err := checkTermAndIndex(c); err != nil {
		rpc.Respond(nil, err)
		return
	}
	if r.isStoringVote(c.Term) || r.hasNewerLog(c) {
		term := max(c.Term, r.CurrentTerm())
		rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: r.transport.header(), Term: term}, nil)
		return
	}

	r.preparePreVote(c)
	hasSeenCommit := r.CommitIndex() > 0
	respCh := make(chan raft.RPCResponse, 1)
	r.deliver(raft.RPC{Command: c, RespChan: respCh})
	select {
	case v := <-respCh:
		if resp, ok := v.Response.(*raft.RequestPreVoteResponse); ok && !hasSeenCommit {
			markProvisional(resp)
		}
		rpc.RespChan <- v
	case <-r.transport.closing:
	}
}

// hasNewerLog reports whether this node's log is more up to date than the candidate's, by Raft's own rule.
func (r *Raft) hasNewerLog(c *raft.RequestPreVoteRequest) bool {
	stats := r.Stats() // the only way in which Raft exposes the term of its last entry
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(stats[name], 10, 64)
		return n
	}

	index, term := number("last_log_index"), number("last_log_term")
	if snapshot := number("last_snapshot_index"); snapshot > index {
		index, term = snapshot, number("last_snapshot_term")
	}
	return cmp.Or(cmp.Compare(term, c.LastLogTerm), cmp.Compare(index, c.LastLogIndex)) > 0
}

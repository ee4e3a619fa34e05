package raftfix

import "github.com/hashicorp/raft"

// AnnounceCommit sends the commit index to the followers, if this node is the leader. It does not wait for responses.
//
// Raft sends the commit index only with the next entry, or after CommitTimeout. Appending an empty entry would also
// work, but would double the fsyncs per command, and followers would apply the command only after the extra fsyncs.
func (r *Raft) AnnounceCommit() {
	t := r.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, f := range t.followers {
		t.announceLocked(id, f)
	}
}

// recordMatch records an append that a follower has accepted. It also announces the commit index, because other
// followers may have committed the entries in the meantime.
func (t *transport) recordMatch(id raft.ServerID, accepted raft.AppendEntriesRequest) {
	if n := len(accepted.Entries); n > 0 {
		accepted.PrevLogEntry = accepted.Entries[n-1].Index
		accepted.PrevLogTerm = accepted.Entries[n-1].Term
		accepted.Entries = nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.followers[id]; f != nil {
		f.announcement = accepted
		t.announceLocked(id, f)
	}
}

// announceLocked sends the follower an empty append, if its commit index can advance. Failures are ignored, because
// Raft sends the same append after CommitTimeout.
func (t *transport) announceLocked(id raft.ServerID, f *follower) {
	r := t.raft.Load()
	if r == nil || r.State() != raft.Leader {
		return
	}

	request := f.announcement
	request.LeaderCommitIndex = r.CommitIndex()
	limitCommit(&request)
	// Check the term after reading the commit index. A later term's commit index may refer to entries that differ from
	// the follower's.
	if request.Term != t.store.term.Load() || request.LeaderCommitIndex <= f.announcement.LeaderCommitIndex {
		return
	}

	f.announcement = request
	t.announcing.Go(func() {
		_ = f.client.AppendEntries(id, raft.ServerAddress(id), &request, new(raft.AppendEntriesResponse))
	})
}

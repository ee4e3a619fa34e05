package raftfix

import "github.com/hashicorp/raft"

// AnnounceCommit sends the commit index to the followers, if this node leads. It does not wait for them.
//
// Raft sends that index only with the next entry, or after CommitTimeout. Appending an empty entry would do too, but
// would double the fsyncs of each command, and a follower would apply the command only after those.
func (r *Raft) AnnounceCommit() {
	t := r.transport
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, f := range t.followers {
		t.announceLocked(id, f)
	}
}

// recordMatch records an append that a follower has accepted. Others may have committed its entries meanwhile.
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

// announceLocked sends the append without entries that Raft would send after CommitTimeout, if it has news. Raft's own
// makes up for one that fails.
func (t *transport) announceLocked(id raft.ServerID, f *follower) {
	r := t.raft.Load()
	if r == nil || r.State() != raft.Leader {
		return
	}

	request := f.announcement
	request.LeaderCommitIndex = r.CommitIndex()
	limitCommit(&request)
	// The term is read after the index: that of a later term may cover other entries than the follower has.
	if request.Term != t.store.term.Load() || request.LeaderCommitIndex <= f.announcement.LeaderCommitIndex {
		return
	}

	f.announcement = request
	t.announcing.Go(func() {
		_ = f.client.AppendEntries(id, raft.ServerAddress(id), &request, new(raft.AppendEntriesResponse))
	})
}

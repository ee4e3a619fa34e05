package raftfix

import "time"

// maxElectionTimeout is enough for a commit at the candidate and one at a voter that each take rpcTimeout.
const maxElectionTimeout = 2 * rpcTimeout

// voteAttempts is how many times a vote request is sent if it times out, because the voter's commit may take longer
// than rpcTimeout. A voter gives the same response to each attempt.
const voteAttempts = 3

// backOffElections adapts the election timeout to slow disks, until Close. The timeout allows for two commits as slow
// as this node's recent ones: one local, and one at a voter. It also doubles each time this node requests votes,
// because a voter may be slower. Failed pre-votes do not count, so a node that is waiting for its peers keeps retrying
// at the normal rate.
func (r *Raft) backOffElections() {
	baseTimeout := r.ReloadableConfig().ElectionTimeout
	var lastTerm uint64
	var resetTimeout <-chan time.Time

	for {
		conf := r.ReloadableConfig()
		var wanted time.Duration
		select {
		case took := <-r.transport.store.writeTimes:
			wanted = baseTimeout/2 + 2*took
		case term := <-r.transport.campaigns:
			if term != lastTerm {
				wanted = 2 * conf.ElectionTimeout
			}
			lastTerm = term
		case <-resetTimeout:
			resetTimeout = nil
			conf.ElectionTimeout = baseTimeout
		case <-r.transport.closing:
			return
		}

		wanted = min(wanted, maxElectionTimeout)
		if wanted >= conf.ElectionTimeout {
			conf.ElectionTimeout = wanted
			resetTimeout = time.After(2 * maxElectionTimeout) // Raft waits for up to twice its timeout
		}
		_ = r.ReloadConfig(conf) // fails only if ElectionTimeout is below HeartbeatTimeout
	}
}

// isStoringVote reports whether this node is currently writing its vote for the term to disk. Another candidate's
// pre-vote for that term must be rejected meanwhile. Otherwise Raft would grant it after the write, and that candidate
// would split the vote.
func (r *Raft) isStoringVote(term uint64) bool {
	store := r.transport.store
	return term > store.term.Load() && term <= store.nextTerm.Load()
}

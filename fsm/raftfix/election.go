package raftfix

import "time"

// maxElectionTimeout is enough for a commit at the candidate and one at a voter that each take rpcTimeout.
const maxElectionTimeout = 2 * rpcTimeout

// voteAttempts is how often a voter is asked whose commit outlasts rpcTimeout. It gives the same response each time.
const voteAttempts = 3

// backOffElections adapts the timeout of the next election to slow disks, until Close. It allows for this node's recent
// commits, and as long for a voter's. And it doubles each time that this node asks for votes, since a voter may be
// slower. A pre-vote that fails does not count, so a node that waits for its peers keeps asking at the usual rate.
func (r *Raft) backOffElections() {
	usual := r.ReloadableConfig().ElectionTimeout
	var lastTerm uint64
	var over <-chan time.Time // a nil channel never fires

	for {
		conf := r.ReloadableConfig()
		var wanted time.Duration
		select {
		case took := <-r.transport.store.writeTimes:
			wanted = usual/2 + 2*took
		case term := <-r.transport.campaigns:
			if term != lastTerm {
				wanted = 2 * conf.ElectionTimeout
			}
			lastTerm = term
		case <-over:
			over = nil
			conf.ElectionTimeout = usual
		case <-r.transport.closing:
			return
		}

		wanted = min(wanted, maxElectionTimeout)
		if wanted >= conf.ElectionTimeout {
			conf.ElectionTimeout = wanted
			over = time.After(2 * maxElectionTimeout) // Raft waits for up to twice its timeout
		}
		_ = r.ReloadConfig(conf) // fails only for a timeout below that of heartbeats
	}
}

// isBeingSpent reports whether this node is just storing its vote in a term. A pre-vote for that term would wait for
// the commit, and then be granted just in time to split the vote.
func (r *Raft) isBeingSpent(term uint64) bool {
	store := r.transport.store
	return term > store.term.Load() && term <= store.nextTerm.Load()
}

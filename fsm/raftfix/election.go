package raftfix

import "time"

// maxElectionTimeout is enough for a commit at the candidate and one at a voter that each take rpcTimeout.
const maxElectionTimeout = 2 * rpcTimeout

// backOffElections doubles the timeout of the next election each time that this node asks for votes, until Close. So
// the first election is as quick as on good disks, and a later one has time for slow ones. A pre-vote that fails does not
// count, so a node that waits for its peers keeps asking at the usual rate.
func (r *Raft) backOffElections() {
	usual := r.ReloadableConfig().ElectionTimeout
	var lastTerm uint64
	var over <-chan time.Time // a nil channel never fires

	for {
		conf := r.ReloadableConfig()
		select {
		case term := <-r.transport.campaigns:
			if term == lastTerm {
				continue
			}
			lastTerm = term
			conf.ElectionTimeout = min(2*conf.ElectionTimeout, max(usual, maxElectionTimeout))
			over = time.After(2 * maxElectionTimeout) // Raft waits for up to twice its timeout
		case <-over:
			conf.ElectionTimeout = usual
		case <-r.transport.closing:
			return
		}
		_ = r.ReloadConfig(conf) // fails only for a timeout below that of heartbeats
	}
}

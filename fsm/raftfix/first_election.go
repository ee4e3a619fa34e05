package raftfix

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// The first election after a start prefers the newest log.
//
// Raft assumes that a voter never forgets an entry. A voter that was restored from an old disk image has forgotten some,
// so it can help to elect a candidate that lacks committed entries. Any voter that still has those entries rejects that
// candidate. A node that has seen no commit since its start therefore waits briefly for all pre-vote responses, and treats
// a single rejection as a veto. The voter with the newest log then wins when its own election timer fires.
const (
	// vetoWait limits the wait for pre-vote responses, so that an unreachable voter cannot block the election. It must be
	// well below the election timeout.
	vetoWait = 200 * time.Millisecond
	// maxVetoedRounds limits the vetoes, because the voter with the newest log may be unable to win an election itself.
	maxVetoedRounds = 8
)

// firstElection tracks this node's pre-vote rounds until the node sees a commit.
type firstElection struct {
	mu           sync.Mutex // also guards the mutable fields of each preVoteRound
	latest       *preVoteRound
	vetoedRounds int
}

// preVoteRound tracks the responses to one pre-vote request, which Raft sends to all other voters.
type preVoteRound struct {
	request *raft.RequestPreVoteRequest // identifies the round, because Raft passes the same pointer for each voter
	waiting context.Context             // done after vetoWait, or when all calls have returned
	endWait context.CancelFunc

	pending  int  // calls that have not returned
	rejected bool // a voter has rejected the request
	vetoed   bool // a granted pre-vote was discarded because of a rejection
}

// roundOf returns the pre-vote round that a request belongs to. It returns nil if a single rejection can no longer veto
// this node's candidacy, because the node has seen a commit or has reached maxVetoedRounds.
func (e *firstElection) roundOf(r *raft.Raft, request *raft.RequestPreVoteRequest) *preVoteRound {
	e.mu.Lock()
	defer e.mu.Unlock()
	if r == nil || r.CommitIndex() > 0 || e.vetoedRounds >= maxVetoedRounds {
		return nil
	}

	if e.latest == nil || e.latest.request != request {
		e.latest = &preVoteRound{request: request, pending: len(voters(r)) - 1}
		e.latest.waiting, e.latest.endWait = context.WithTimeout(context.Background(), vetoWait)
	}
	return e.latest
}

// record notes that one call of the round has returned. A failed call is not a rejection.
func (e *firstElection) record(round *preVoteRound, rejected bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	round.rejected = round.rejected || rejected
	round.pending--
	if round.pending <= 0 {
		round.endWait()
	}
}

// awaitVeto waits for the other responses of the round, and reports whether a granted pre-vote must be discarded.
func (e *firstElection) awaitVeto(round *preVoteRound) bool {
	<-round.waiting.Done()

	e.mu.Lock()
	defer e.mu.Unlock()
	if round.rejected && !round.vetoed {
		round.vetoed = true
		e.vetoedRounds++
	}
	return round.vetoed
}

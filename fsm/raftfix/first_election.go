package raftfix

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// An election that depends on a newly started voter prefers the newest log.
//
// Raft assumes that a voter never forgets an entry. A voter that was restored from an old disk image has forgotten some,
// so it can help to elect a candidate that lacks committed entries. Any voter that still has those entries rejects that
// candidate. A node cannot tell that it was restored, so its pre-vote is provisional until it has seen a commit since its
// start. A provisional pre-vote counts only after the candidate has heard from all reachable voters, and a single
// rejection is a veto. The voter with the newest log then wins when its own election timer fires.
//
// A voter rejects an older log without waiting for its disk (see Raft.answerPreVote), so a slow voter keeps its veto. An
// election that needs no provisional pre-vote waits for nothing.
const (
	// silentWait is how long a candidate waits for a voter whose previous call timed out. It is well below the election
	// timeout, so that a dead or frozen voter delays the election only once, by rpcTimeout.
	silentWait = 200 * time.Millisecond
	// maxVetoedRounds limits the vetoes, because the voter with the newest log may be unable to win an election itself,
	// for example if its disk hangs. The rounds take about 24 s, which is enough for that voter to campaign twice with
	// maxElectionTimeout.
	maxVetoedRounds = 20
)

// markProvisional marks a pre-vote as provisional. The response has no field for that, so the mark is the absence of the
// sender's ID, which Raft always sets and never reads.
func markProvisional(resp *raft.RequestPreVoteResponse) { resp.ID = nil }

func isProvisional(resp *raft.RequestPreVoteResponse) bool { return len(resp.ID) == 0 }

// firstElection tracks this node's pre-vote rounds, to apply vetoes.
type firstElection struct {
	mu     sync.Mutex // also guards the mutable fields of each preVoteRound
	latest *preVoteRound

	// A commit ends an election, so silent and quorumRounds are reset when the commit index changes.
	commitIndex uint64
	silent      map[raft.ServerID]bool // the voters whose latest call timed out
	// quorumRounds counts the rounds in which a quorum granted the pre-vote. Only those rounds can be lost to a veto, or
	// to the wait for one, so a node that waits for its peers to start does not use up maxVetoedRounds.
	quorumRounds int
}

// preVoteRound tracks the responses to one pre-vote request, which Raft sends to all other voters.
type preVoteRound struct {
	request *raft.RequestPreVoteRequest // identifies the round, because Raft passes the same pointer for each voter
	waiting context.Context             // done after rpcTimeout, or when awaited is 0
	endWait context.CancelFunc
	mayVeto bool // false after maxVetoedRounds

	awaited  int  // voters that the round still waits for
	needed   int  // pre-votes that the round still needs for a quorum; negative if it has more
	rejected bool // a voter has rejected the request
}

// requestPreVote runs call, which sends the request to one voter and fills in resp. It withdraws a granted pre-vote if
// that is provisional or this node's own pre-vote is, and another voter rejects the request.
func (e *firstElection) requestPreVote(r *raft.Raft, voter raft.ServerID,
	request *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse, call func() error) error {
	round, isSilent := e.join(r, voter, request)
	release := sync.OnceFunc(func() { e.release(round) })
	if isSilent {
		defer time.AfterFunc(silentWait, release).Stop()
	}

	start := time.Now()
	err := call()
	e.mu.Lock()
	e.silent[voter] = err != nil && time.Since(start) > silentWait
	if err == nil {
		e.recordLocked(round, resp.Granted)
	}
	e.mu.Unlock()
	release()

	if err == nil && resp.Granted && round.mayVeto && (isProvisional(resp) || r.CommitIndex() == 0) {
		resp.Granted = !e.awaitVeto(round)
	}
	return err
}

// join returns the round that a request belongs to, and whether the previous call to the voter timed out.
func (e *firstElection) join(r *raft.Raft, voter raft.ServerID, request *raft.RequestPreVoteRequest) (_ *preVoteRound, isSilent bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if index := r.CommitIndex(); e.silent == nil || index != e.commitIndex {
		e.commitIndex = index
		e.silent = make(map[raft.ServerID]bool)
		e.quorumRounds = 0
	}

	if e.latest == nil || e.latest.request != request {
		n := len(voters(r))
		e.latest = &preVoteRound{request: request, mayVeto: e.quorumRounds < maxVetoedRounds, awaited: n - 1, needed: n / 2}
		e.latest.waiting, e.latest.endWait = context.WithTimeout(context.Background(), rpcTimeout)
	}
	return e.latest, e.silent[voter]
}

// recordLocked records one voter's response.
func (e *firstElection) recordLocked(round *preVoteRound, granted bool) {
	if !granted {
		round.rejected = true
		return
	}
	round.needed--
	if round.needed == 0 {
		e.quorumRounds++
	}
}

// release ends the round's wait for one voter.
func (e *firstElection) release(round *preVoteRound) {
	e.mu.Lock()
	defer e.mu.Unlock()
	round.awaited--
	if round.awaited <= 0 {
		round.endWait()
	}
}

// awaitVeto waits for the other responses of the round, and reports whether one is a rejection.
func (e *firstElection) awaitVeto(round *preVoteRound) bool {
	<-round.waiting.Done()
	e.mu.Lock()
	defer e.mu.Unlock()
	return round.rejected
}

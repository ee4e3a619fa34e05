package raftfix

import (
	"bytes"
	"encoding/binary"
	"errors"

	"pipelinedht/partition/failpoint"
)

// Raft's own keys in its StableStore.
var (
	keyTerm     = []byte("CurrentTerm")
	keyVoteTerm = []byte("LastVoteTerm")
	keyVotedFor = []byte("LastVoteCand")
)

// ballot is the raft.StableStore that Raft uses. It makes a new term and the vote in that term durable with one commit.
//
// Raft stores the term first, and only then decides on its vote. After a crash, however, the node only needs to know
// that it has voted, not for whom. So storing a term also records a vote for nobody in that term, and the real vote
// stays in memory. After a restart the node rejects all candidates of that term, which at worst costs one election
// round. Older releases interpret the stored vote in the same way.
//
// Only Raft's main loop uses a ballot.
type ballot struct {
	*Store
	storedVoteTerm uint64 // the term of the vote in the store

	// The current vote, initially loaded from the store. It may name a candidate where the stored vote names nobody.
	voteTerm uint64
	votedFor []byte
}

func loadBallot(s *Store) (*ballot, error) {
	term, termErr := s.GetUint64(keyTerm)
	voteTerm, voteErr := s.GetUint64(keyVoteTerm)
	votedFor, candidateErr := s.Get(keyVotedFor)
	for _, err := range []error{termErr, voteErr, candidateErr} {
		if err != nil && !errors.Is(err, ErrNotFound) {
			return nil, err
		}
	}

	s.term.Store(term)
	b := &ballot{Store: s, voteTerm: voteTerm, votedFor: votedFor}
	if votedFor != nil { // Raft treats a nil candidate as no vote, but an empty candidate as a vote
		b.storedVoteTerm = voteTerm
	}
	return b, nil
}

// storeTerm stores a term, with a vote for nobody in it.
func (b *ballot) storeTerm(term uint64) error {
	b.nextTerm.Store(term)
	number := binary.BigEndian.AppendUint64(nil, term)
	pairs := []pair{{keyTerm, number}, {keyVoteTerm, number}, {keyVotedFor, nil}}
	if failpoint.On(failpoint.ForgetVote) {
		pairs = pairs[:1]
	}
	if err := b.setAll(pairs...); err != nil {
		return err
	}

	b.storedVoteTerm = term
	b.term.Store(term)
	return nil
}

func (b *ballot) SetUint64(key []byte, term uint64) error {
	stored := b.term.Load() // Raft stores its term again whenever a candidate becomes a follower
	if bytes.Equal(key, keyVoteTerm) {
		b.voteTerm = term
		stored = b.storedVoteTerm // an older release may have stored the term alone
	}

	if term == stored {
		return nil
	}
	return b.storeTerm(term)
}

func (b *ballot) GetUint64(key []byte) (uint64, error) {
	if bytes.Equal(key, keyVoteTerm) {
		return b.voteTerm, nil
	}
	return b.term.Load(), nil
}

// Set records the chosen candidate in memory. It ignores the key, because Raft stores no other value with Set.
func (b *ballot) Set(_, candidate []byte) error {
	b.votedFor = candidate
	return nil
}

func (b *ballot) Get([]byte) ([]byte, error) { return b.votedFor, nil }

package raftfix

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"pipelinedht/tests/pipenet"
)

// requestVote asks for a vote as a candidate whose log is long enough.
func requestVote(t *testing.T, rpcs chan<- raft.RPC, candidate raft.ServerID, term uint64) (granted bool) {
	t.Helper()
	responses := make(chan raft.RPCResponse, 1)
	rpcs <- raft.RPC{RespChan: responses, Command: &raft.RequestVoteRequest{
		RPCHeader: header(candidate), Term: term, LastLogIndex: 1000, LastLogTerm: 1,
	}}
	return (<-responses).Response.(*raft.RequestVoteResponse).Granted
}

// withVoter runs a node on the store at path during f, and returns its number of commits. With isPlain, the node stores
// votes as unmodified Raft does, like release 0.18.0.
func withVoter(t *testing.T, path string, isPlain bool, f func(rpcs chan<- raft.RPC)) (commits int) {
	t.Helper()
	s, err := OpenStore(path, noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	s.WrapCommit = func(commit func() error) error {
		commits++
		return commit()
	}

	conf, streams := config(t, "voter"), pipenet.New().ListenRaft("voter")
	r := &Raft{}
	if isPlain {
		r.transport = newTransport(conf, s, streams)
		r.Raft, err = raft.NewRaft(conf, &journal{}, s, s, s, r.transport)
	} else {
		r, err = Start(conf, &journal{}, s, streams)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()

	f(r.transport.incoming)
	return commits
}

func TestVoteIsPersistedInOneStoreCommit(t *testing.T) {
	for name, earlier := range map[string][]pair{
		"a new term": nil,
		"a term that an older release has stored": {{keyTerm, binary.BigEndian.AppendUint64(nil, 10)}},
	} {
		t.Run(name, func(t *testing.T) {
			path := populatedStore(t)
			s, err := OpenStore(path, noFatal(t))
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(s.setAll(earlier...), s.Close()); err != nil {
				t.Fatal(err)
			}

			commits := withVoter(t, path, false, func(rpcs chan<- raft.RPC) {
				got := [...]bool{requestVote(t, rpcs, "b", 10), requestVote(t, rpcs, "c", 10), requestVote(t, rpcs, "b", 10)}
				if got != [...]bool{true, false, true} {
					t.Errorf("the votes for b, c and b again are %v", got)
				}
			})
			if commits != 1 {
				t.Errorf("%d commits, want 1", commits)
			}

			for _, isPlain := range []bool{false, true} {
				withVoter(t, path, isPlain, func(rpcs chan<- raft.RPC) {
					// Candidate "a" got the vote in term 9. It would also get the vote in term 10 if the stored
					// candidate had not been cleared.
					if requestVote(t, rpcs, "a", 9) || requestVote(t, rpcs, "a", 10) || requestVote(t, rpcs, "c", 10) {
						t.Errorf("a second vote after a restart; plain Raft: %v", isPlain)
					}
				})
			}
		})
	}
}

func TestVoteStoredByOlderReleaseIsRespected(t *testing.T) {
	withVoter(t, populatedStore(t), false, func(rpcs chan<- raft.RPC) {
		if other, same := requestVote(t, rpcs, "b", 9), requestVote(t, rpcs, "a", 9); other || !same {
			t.Errorf("another candidate gets the vote: %v; the same one: %v", other, same)
		}
	})
}

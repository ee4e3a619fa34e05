package member

import (
	"context"
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/transport"
)

func TestUnreachablePeersAreDistinguishedFromPeersThatRejectNode(t *testing.T) {
	for _, tt := range []struct {
		err                   error
		unreachable, refusing bool
	}{
		{syscall.ECONNREFUSED, true, false},
		{context.DeadlineExceeded, true, false},
		{fmt.Errorf("b:1 %w: it is starting", joinrpc.ErrNoInfo), false, false},
		{&transport.Refusal{Status: http.StatusServiceUnavailable}, false, false},
		{&transport.Refusal{Status: http.StatusUnauthorized}, false, true},
		{&transport.Refusal{Status: http.StatusConflict}, false, true},
	} {
		var call rollCall
		call.recordFailure(partition.Peer{ID: 1}, tt.err)
		if unreachable, refusing := len(call.unreachable) > 0, len(call.refusing) > 0; unreachable != tt.unreachable || refusing != tt.refusing {
			t.Errorf("%v: got unreachable %t, refusing %t; want %t, %t", tt.err, unreachable, refusing, tt.unreachable, tt.refusing)
		}
	}
}

// threeVoters is a Raft group of nodes 1, 2 and 3. Its fields describe node 2.
type threeVoters struct {
	raftNode
	dropped bool
	askErr  error
}

func (threeVoters) Status() fsm.Status { return fsm.Status{Voters: []partition.NodeID{1, 2, 3}} }

func (r threeVoters) IsFormerPeer(id partition.NodeID) bool { return id == 2 && r.dropped }

func (r threeVoters) Ask(context.Context, partition.NodeID, partition.NodeID) (fsm.Membership, error) {
	return fsm.Membership{}, r.askErr
}

// Node 3 is dead, so node 2 decides the quorum. A false quorum loss would allow dht raft recover in a working cluster.
func TestVoterOutsideMapIsMissingOnlyIfDroppedAndUnresponsive(t *testing.T) {
	dead := []partition.Peer{{ID: 3}}
	for _, tt := range []struct {
		voter  string
		raft   threeVoters
		polled []partition.Peer
		lost   bool
	}{
		{"has left and stopped", threeVoters{dropped: true, askErr: syscall.ECONNREFUSED}, dead, true},
		{"has left, but still votes", threeVoters{dropped: true}, dead, false},
		{"is not in the map yet", threeVoters{askErr: partition.ErrUnavailable}, dead, false},
		{"is starting, and its drop was never committed", threeVoters{dropped: true, askErr: partition.ErrUnavailable},
			[]partition.Peer{{ID: 2}, {ID: 3}}, false},
	} {
		q := &Quorum{self: partition.Peer{ID: 1}, raft: tt.raft}
		call := rollCall{unreachable: dead, departed: q.departedVoters(t.Context(), tt.polled)}
		if lost := q.countVoters(call) != nil; lost != tt.lost {
			t.Errorf("node 2 %s: got quorum loss %t, want %t", tt.voter, lost, tt.lost)
		}
	}
}

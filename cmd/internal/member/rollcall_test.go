package member

import (
	"context"
	"fmt"
	"net/http"
	"syscall"
	"testing"

	"pipelinedht/cmd/internal/joinrpc"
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

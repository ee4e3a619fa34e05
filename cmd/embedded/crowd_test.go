package embedded_test

import (
	"testing"

	"pipelinedht/cmd/embedded"
	"pipelinedht/tests/clients/crowd"
	"pipelinedht/tests/soak"
)

// Here the client and the node are in one process, so the race detector sees both ends of a multiplexed connection.
//
//test:race
func TestConcurrentCallsOnOneClientAreLinearizable(t *testing.T) {
	n := start(t, embedded.Config{})
	must(t, new(crowd.Crowd).Check(t.Context(), soak.Seed(t), soak.Size(10, 100), n.Addr()))
}

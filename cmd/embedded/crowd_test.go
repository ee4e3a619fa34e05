package embedded_test

import (
	"testing"

	"pipelinedht/cmd/embedded"
	"pipelinedht/httpapi/client"
	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients/crowd"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// Here the client and the node are in one process, so the race detector sees both ends of a shared connection.
func TestCrowdOnOneClientIsLinearizable(t *testing.T) {
	n := start(t, embedded.Config{})
	shared := client.New(n.Addr())
	defer shared.Close()
	callers := &crowd.Crowd{History: lincheck.NewHistory()}

	callers.Run(t.Context(), shared, soak.Seed(t), soak.Size(10, 100))

	failure := callers.Failure.Load()
	if failure != nil {
		t.Errorf("a call that nobody cancelled has failed: %v", *failure)
	}
	t.Logf("%d calls were done, and %d cancelled", callers.Done.Load(), callers.Cancelled.Load())
	harness.CheckHistory(t, callers.History)
}

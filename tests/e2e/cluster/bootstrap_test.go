//go:build e2e

package cluster_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

func TestBootstrapWithJoinFlagIsUnreadyUntilJoined(t *testing.T) {
	t.Parallel()
	first := harness.Start(t, "peer1")
	second := harness.Start(t, "peer2", "--join", first.Address())
	harness.AwaitReadyz(t, second)
	first.Kill()
	second.Kill()

	second.Launch(second.Port) // nothing listens at its --join address yet
	must(t, harness.Poll(time.Minute, func() error {
		resp, err := second.Do("GET", "/readyz", nil)
		switch {
		case resp.Status == 200:
			return harness.Permanent(errors.New("ready, and in no cluster"))
		case !strings.Contains(resp.Body, first.Address()):
			return fmt.Errorf("/readyz does not say whom the node waits for: %w", err)
		}
		return nil
	}))
	if _, err := second.Do("GET", "/db/key", nil); err == nil {
		t.Error("a read through a node without a cluster: succeeded, want an error")
	}
	first.Restart()
	harness.AwaitReadyz(t, second)
	harness.CheckPeers(t, first, second)

	// A replacement arrives before the cluster has detected that the old process is gone.
	third := harness.Start(t, "peer3", "--join", first.Address())
	harness.AwaitReadyz(t, third)
	must(t, first.Put("key", "value"))
	third.Kill()
	successor := harness.Start(t, "peer3", "--join", first.Address())
	harness.AwaitReadyz(t, successor)
	harness.CheckPeers(t, first, second, successor)
	harness.Verify(t, harness.Pairs{"key": "value"}, first, second, successor)
}

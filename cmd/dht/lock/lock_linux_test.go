package lock

import (
	"testing"

	"pipelinedht/cmd/dht/cli"
)

// Only Linux shows the environment of other processes, by which dht lock finds such a worker.
func TestLockLossStopsWorkerWhoseParentHasExited(t *testing.T) {
	t.Parallel()
	n := dht.StartNode(t, nil, "--name", "peer1")
	result := startLocked(t, n, `( (`+childScript+`) & ); sleep 60`, slowTTL)
	n.Run(t, "", "del", "k").Expect(t, "del", cli.ExitOK, "")
	(<-result).Expect(t, "the lock is lost", cli.ExitError, "child stopped\n")
}

package lock

import "testing"

// Only Linux shows the environment of other processes, by which dht lock finds such a worker.
func TestLockLossStopsWorkerWhoseParentHasExited(t *testing.T) {
	t.Parallel()
	expectOutputAfterLoss(t, `( (`+childScript+`) & ); sleep 60`, "child stopped\n")
}

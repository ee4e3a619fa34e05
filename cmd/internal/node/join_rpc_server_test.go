package node

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/tests/pipenet"
)

// Joiners compare their clocks with Info.Timestamp, and their merges get timestamps up to it.
func TestNodeReportsCurrentTimeBeforeItsReplicasAreOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startNode(t, pipenet.New(), "a")
		mbr, err := n.openMembership(newCluster(n.clock, 7, n.Ring().Settings, member.Bootstrap{}))
		if err == nil {
			_, err = mbr.Raft.WaitFor(t.Context(), func(*partition.Map) bool { return true })
		}
		if err != nil {
			t.Fatal(err)
		}
		reported := time.UnixMicro(int64(n.infoResponse(mbr).Info.Timestamp))
		if wrong := time.Since(reported); wrong.Abs() > time.Minute {
			t.Errorf("the time is wrong by %v", wrong)
		}
	})
}

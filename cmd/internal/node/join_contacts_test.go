package node

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func TestJoinTimestampIsClampedToClusterClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := remoteCluster{Timestamp: 1000, askedAt: time.Now()}
		time.Sleep(50 * time.Microsecond)

		for own, want := range map[partition.Timestamp]partition.Timestamp{300: 1000, 1030: 1030, 1700: 1050} {
			if got := c.joinTimestamp(own); got != want {
				t.Errorf("with the joiner's clock at %d: got %d, want %d", own, got, want)
			}
		}
	})
}

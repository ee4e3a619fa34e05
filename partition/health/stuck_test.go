package health

import (
	"testing"
	"time"

	"pipelinedht/partition"
)

// The map cannot change while most disks hang, so it may still list a returned peer as replaced.
func TestReplacedPeerCountsTowardMajorityOfDisksOnlyIfAlive(t *testing.T) {
	works, hangs, dead := behavior{}, behavior{stuck: true}, behavior{mute: true}

	for name, tt := range map[string]struct {
		peers    []behavior // the first one is replaced
		mostWork bool
	}{
		"only its disk works": {[]behavior{works, hangs}, false},
		"its disk hangs too":  {[]behavior{hangs, works}, false},
		"it tips the balance": {[]behavior{works, works, hangs}, true},
		"it is dead":          {[]behavior{dead, works, works, hangs}, true},
	} {
		c := newCluster(len(tt.peers))
		c.agreed.Peers[1].State = partition.Replaced
		c.SetPeers(c.agreed)
		c.OnWritesQueued(c.now)

		c.run(10*time.Second, tt.peers...)

		if stepsDown, exits := c.IsStuckAlone(c.now), c.OtherDisksWork(c.now); stepsDown != tt.mostWork || exits != tt.mostWork {
			t.Errorf("%s: the node steps down: %v, and exits: %v; want %v", name, stepsDown, exits, tt.mostWork)
		}
	}
}

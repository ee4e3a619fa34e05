package chaos

import (
	"fmt"
	"time"

	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// diskFaults cover cases in which the cluster may be unable to bypass a bad disk, and must wait for it.
var diskFaults = []fault{
	{"disks: all stall", hasFaultyDisks, stallAllDisks},
	{"disks: one is at 300 ms, and the leader dies", hasFaultyDisks, killLeaderWhileDiskIsSlow},
}

// stallAllDisks hangs writes on every disk for well over 10 s, the time after which a node exits if only its own disk
// hangs. No node may exit here, because no other node could take over.
func stallAllDisks(s *faultState) {
	defer markFaulty(s.members...)()
	s.setDisks(hungWrites)
	s.sleep(15*time.Second, 25*time.Second)
	s.healDisks()

	s.sleep(3*time.Second, 4*time.Second) // a node may be about to exit
	if exited := s.stopped(); len(exited) > 0 {
		s.must(fmt.Errorf("nodes have exited: %v", names(exited...)))
	}
	s.awaitWrites(s.members...)
}

// killLeaderWhileDiskIsSlow kills the Raft leader while another node has a slow disk. A cluster of three then needs the
// slow node for the election and for every write.
func killLeaderWhileDiskIsSlow(s *faultState) {
	s.must(s.awaitSettled()) // only one node is bypassed at a time
	slow := s.randomMember(s.mustLeader())
	defer markFaulty(slow)()
	slow.disk.Set(faultinject.SyncDelay(300 * time.Millisecond))
	defer slow.disk.Heal()
	s.awaitBypass(slow, s.randomMember())

	var leader *member
	s.must(harness.PollEvery(retryInterval, failoverTimeout, func() (err error) {
		leader, err = s.leader()
		return err
	}))
	s.log("%s is bypassed, and the leader %s dies", slow.Name, leader.Name)
	s.kill(leader)

	const writers = 128 // with few writers, writing to every partition would take minutes
	s.awaitWritesBy(writers, s.healthy())

	slow.disk.Heal()
	s.must(s.restart(s.rng, leader))
}

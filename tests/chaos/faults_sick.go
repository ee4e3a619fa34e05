package chaos

import (
	"context"
	"fmt"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// sickFaults returns a fault for each sickness, and those in which a second node dies.
func sickFaults() []fault {
	var faults []fault
	for _, k := range sicknesses {
		faults = append(faults, fault{"sick: " + k.name, k.isPossible, func(s *scene) {
			// The sickness may end before the others act on it, or after the node has given up on its disk.
			s.whileSick(k, func(victim) { s.sleep(5*time.Second, 20*time.Second) })
		}})
	}

	// With these the victim can still vote, so even three nodes keep their quorum.
	for _, k := range []sickness{stuttering, stalledDisk} {
		faults = append(faults, fault{"sick: " + k.name + ", and a second node dies during the bypass", k.isPossible, func(s *scene) {
			s.must(s.awaitSettled()) // only one node is bypassed at a time
			s.whileSick(k, s.killDuringBypass)
		}})
	}
	return faults
}

// whileSick keeps a member sick while f runs. Then it restarts the members that have stopped.
func (s *scene) whileSick(k sickness, f func(victim)) {
	v := victim{member: s.randomMember(), cluster: s.cluster}
	if leader, err := s.leader(); err == nil && s.rng.IntN(3) == 0 {
		v.member = leader
	}
	defer markFaulty(v.member)()
	if k.part == inLink {
		v.peer = s.randomMember()
		defer markFaulty(v.peer)()
	}
	s.log("the victim is %s", v.Name)

	ctx, cure := context.WithCancel(context.Background())
	defer cure()
	cured := make(chan error, 1)
	go func() { cured <- k.course(ctx, v) }()
	f(v)
	cure()
	s.must(<-cured)

	// A node may be about to exit over what its disk has done.
	if k.part == inDisk {
		s.sleep(3*time.Second, 4*time.Second)
	}
	stopped := s.stopped()
	for _, m := range stopped {
		m.disconnect()
	}
	s.must(s.restart(s.rng, stopped...))
	s.must(v.WaitReady(readyTimeout))
}

// killDuringBypass waits until the victim is bypassed, and kills another node. All partitions must take writes again
// while the one is still sick and the other dead.
func (s *scene) killDuringBypass(v victim) {
	second := s.randomMember()
	s.awaitBypass(v.member, second)

	s.sleep(0, 3*time.Second) // the roles may still be moving
	s.log("%s is bypassed, and %s dies", v.Name, second.Name)
	s.kill(second)
	s.awaitWrites(s.healthy()...)
}

// awaitBypass waits until the witness's status has a member as bypassed.
func (s *scene) awaitBypass(sick, witness *member) {
	s.must(harness.PollEvery(retryInterval, mapChangeTimeout, func() error {
		status, err := readStatus(context.Background(), witness.Client)
		if err == nil && !slices.Contains(status.bypassed(), sick.Name) {
			err = fmt.Errorf("%s is not bypassed; sick: %+v", sick.Name, status.Sick)
		}
		return err
	}))
}

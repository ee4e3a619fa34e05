package chaos

import (
	"context"
	"fmt"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// singleMachineFaults wraps each machineFault as a fault for chaos runs, and adds variants in which a second node dies.
func singleMachineFaults() []fault {
	var faults []fault
	for _, k := range machineFaults {
		faults = append(faults, fault{"sick: " + k.name, k.isPossible, func(s *faultState) {
			// A short fault may end before the cluster reacts. A long disk fault may make the node exit.
			s.withMachineFault(k, func(victim) { s.sleep(5*time.Second, 20*time.Second) })
		}})
	}

	// These two faults leave the victim able to vote, so even a cluster of three keeps its quorum when a second node
	// dies.
	for _, k := range []machineFault{stuttering, stalledDisk} {
		faults = append(faults, fault{"sick: " + k.name + ", and a second node dies during the bypass", k.isPossible, func(s *faultState) {
			s.must(s.awaitSettled()) // only one node is bypassed at a time
			s.withMachineFault(k, s.killDuringBypass)
		}})
	}
	return faults
}

// withMachineFault injects k into a random member while f runs, and then restarts any members that have stopped.
func (s *faultState) withMachineFault(k machineFault, f func(victim)) {
	v := victim{member: s.randomMember(), cluster: s.cluster}
	if leader, err := s.leader(); err == nil && s.rng.IntN(3) == 0 {
		v.member = leader
	}
	defer markFaulty(v.member)()
	if k.scope == inLink {
		v.peer = s.randomMember()
		defer markFaulty(v.peer)()
	}
	s.log("the victim is %s", v.Name)

	ctx, stopFault := context.WithCancel(context.Background())
	defer stopFault()
	faultDone := make(chan error, 1)
	go func() { faultDone <- k.inject(ctx, v) }()
	f(v)
	stopFault()
	s.must(<-faultDone)

	// The node may be about to exit because of the disk fault.
	if k.scope == inDisk {
		s.sleep(3*time.Second, 4*time.Second)
	}
	stopped := s.stopped()
	for _, m := range stopped {
		m.disconnect()
	}
	s.must(s.restart(s.rng, stopped...))
	s.must(v.WaitReady(readyTimeout))
}

// killDuringBypass waits until the victim is bypassed, and kills another node. Every partition must accept writes again
// while both faults are still active.
func (s *faultState) killDuringBypass(v victim) {
	second := s.randomMember()
	s.awaitBypass(v.member, second)

	s.sleep(0, 3*time.Second) // primaries may still be moving off the victim
	s.log("%s is bypassed, and %s dies", v.Name, second.Name)
	s.kill(second)
	s.awaitWrites(s.healthy()...)
}

// awaitBypass waits until observer's status reports the slow member as bypassed.
func (s *faultState) awaitBypass(slow, observer *member) {
	s.must(harness.PollEvery(retryInterval, mapChangeTimeout, func() error {
		status, err := readStatus(context.Background(), observer.Client)
		if err == nil && !slices.Contains(status.bypassed(), slow.Name) {
			err = fmt.Errorf("%s is not bypassed; sick: %+v", slow.Name, status.Sick)
		}
		return err
	}))
}

package chaos

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// membershipFaults are joins and leaves: alone, concurrent, and combined with other faults.
var membershipFaults = []fault{
	{"join, then leave", nil, func(s *faultState) {
		s.must(s.join(s.startJoiner()))
		s.sleep(0, time.Second)
		s.decommission(s.randomMember())
	}},
	{"leave, then join again", nil, func(s *faultState) {
		leaver := s.randomMember()
		s.withdraw(leaver)
		s.leaveAndRejoin(leaver)
	}},
	{"leave, then restart, then join again", isDurable, (*faultState).restartLeaver},
	{"joins and leaves at once", nil, func(s *faultState) { // replaces up to a minority of the nodes
		leavers := s.shuffled()
		leavers = leavers[:1+s.rng.IntN((len(leavers)-1)/2)]
		var joiners []*member
		var changes []func() error
		for _, m := range leavers {
			joiner := s.startJoiner()
			joiners = append(joiners, joiner)
			s.withdraw(m)
			changes = append(changes, func() error { return s.requestJoin(joiner) }, func() error { return s.leave(m) })
		}
		s.must(harness.Concurrently(changes, func(change func() error) error { return change() }))
		for _, m := range joiners {
			s.admit(m)
		}
		for _, m := range leavers {
			s.stopLeaver(m)
		}
	}},
	{"leave while another is dead", hasFiveNodes, func(s *faultState) {
		dead := s.randomMember()
		leaver := s.randomMember(dead)
		s.kill(dead)
		s.sleep(0, 2*time.Second)
		s.withdraw(leaver)
		s.must(s.leave(leaver))
		s.must(s.restart(s.rng, dead))
		s.leaveAndRejoin(leaver)
	}},
	{"join while another is dead", nil, func(s *faultState) {
		joiner, dead := s.startJoiner(), s.randomMember()
		s.kill(dead)
		s.sleep(0, 2*time.Second)
		s.must(s.join(joiner))
		s.must(s.restart(s.rng, dead))
		s.decommission(s.randomMember())
	}},
	killDuringJoin("kill the joiner in the middle", func(_ *faultState, joiner, _ *member) *member { return joiner }),
	killDuringJoin("kill the joiner's contact in the middle", func(_ *faultState, _, contact *member) *member { return contact }),
	killDuringJoin("kill Raft's leader in the middle of a join", func(s *faultState, _, _ *member) *member { return s.mustLeader() }),
	killDuringLeave("kill the leaver in the middle", func(_ *faultState, leaver *member) *member { return leaver }),
	killDuringLeave("kill another in the middle of a leave", func(s *faultState, _ *member) *member { return s.randomMember() }),
	killDuringLeave("kill Raft's leader in the middle of a leave", func(s *faultState, leaver *member) *member {
		if status, err := leaver.Raft(); err != nil || status.State == "leader" {
			return leaver // mustLeader does not consider withdrawn members
		}
		return s.mustLeader()
	}),
}

// restartLeaver makes a member leave, and restarts it a few times while the cluster keeps running. Until it has rejoined,
// the node must refuse the clients that still reach it, and stay unready. Otherwise a load balancer that trusts /readyz
// would send clients to a standalone node.
func (s *faultState) restartLeaver() {
	leaver := s.randomMember()
	s.withdraw(leaver)
	s.must(s.leave(leaver))
	stop := s.startLoadBalancer(leaver)
	defer stop()

	for range 1 + s.rng.IntN(3) {
		s.sleep(0, 2*time.Second)
		s.readIfOpen(leaver)
		if s.rng.IntN(2) == 0 {
			s.kill(leaver)
		} else {
			s.must(s.stop(leaver))
		}
		s.sleep(0, time.Second)
		s.must(s.restart(s.rng, leaver))
	}

	s.sleep(0, 2*time.Second)
	stop()
	s.rejoin(leaver)
}

// readIfOpen checks that a node that has left does not serve clients as a standalone store. If clients may currently
// use the leaver, it writes a new key to the cluster and reads it through the leaver. On a busy machine, the regular
// workload might send no request during that short period.
func (s *faultState) readIfOpen(leaver *member) {
	done, isOpen := leaver.tryAcquire()
	if !isOpen {
		return
	}
	defer done()

	// Errors are ignored here, because the history check verifies the outcomes.
	key := fmt.Sprintf("register-left-%d", s.rng.Uint64())
	_, _, _ = harness.Send(s.history, checkerClient, s.randomMember().Client, lincheck.Input{Kind: lincheck.Write, Key: key, Value: "v"})
	_, _, _ = harness.Send(s.history, checkerClient, leaver.Client, lincheck.Input{Kind: lincheck.Read, Key: key})
}

// startLoadBalancer opens a node to clients whenever its /readyz returns 200, until stop is called.
func (s *faultState) startLoadBalancer(m *member) (stop func()) {
	const probeInterval = 20 * time.Millisecond
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		for allowed := false; ctx.Err() == nil; {
			if ready := s.faultyEnv || m.sharedClient.CheckReady() == nil; ready != allowed {
				m.setAllowed(ready)
				allowed = ready
			}
			<-time.After(probeInterval)
		}
	})

	return func() {
		cancel()
		wg.Wait()
	}
}

// killDuringJoin returns a fault that kills a node in the middle of a join. A retry of the join must succeed.
func killDuringJoin(name string, victim func(s *faultState, joiner, contact *member) *member) fault {
	return fault{name, nil, func(s *faultState) {
		joiner, contact := s.startNode(), s.randomMember()
		if s.durable { // an in-memory joiner would lose these keys if it is killed
			s.seedKeys(joiner)
		}
		client := joiner.Client
		s.killDuring(func() error { return client.Join(contact.Contact()) }, victim(s, joiner, contact))
		s.must(s.join(joiner))
		s.decommission(s.randomMember())
	}}
}

// killDuringLeave returns a fault that kills a node in the middle of a leave. A retry of the leave must succeed, and
// then the leaver rejoins. Without data directories it needs five nodes: killed nodes come back empty, so they must
// not be a majority of those that stay.
func killDuringLeave(name string, victim func(s *faultState, leaver *member) *member) fault {
	precondition := func(c *cluster) bool { return isDurable(c) || hasFiveNodes(c) }
	return fault{name, precondition, func(s *faultState) {
		leaver := s.randomMember()
		s.withdraw(leaver)
		dead := victim(s, leaver)
		result := leaver.startLeave()
		s.mostlySkipShedding(leaver, result)
		s.killDuring(func() error { return <-result }, dead)
		if dead == leaver && !s.durable {
			s.must(s.join(leaver)) // the leaver came back empty, and restart has already rejoined it
			return
		}
		s.leaveAndRejoin(leaver)
	}}
}

// mostlySkipShedding waits for the removal in three of four cases. A leaver first sheds its clients for some seconds, so a
// fault that comes at once would never hit the later steps.
func (s *faultState) mostlySkipShedding(leaver *member, result <-chan error) {
	if s.rng.IntN(4) > 0 {
		s.awaitRemoval(leaver, result)
	}
}

// awaitRemoval waits until the cluster has accepted a leave, or the request has a result.
func (s *faultState) awaitRemoval(leaver *member, result <-chan error) {
	s.must(harness.PollEvery(10*time.Millisecond, changeTimeout, func() error {
		ring, err := leaver.Ring()
		isLeaving := err == nil && slices.ContainsFunc(ring.Peers, func(p harness.RingPeer) bool { return p.State == "leaving" })
		if isLeaving || len(result) > 0 {
			return nil
		}
		return fmt.Errorf("%s has not begun to leave: %v", leaver.Name, err)
	}))
}

// killDuring starts a request, kills the victim shortly afterwards and restarts it. The request may succeed or fail.
func (s *faultState) killDuring(request func() error, victim *member) {
	result := make(chan error, 1)
	go func() { result <- request() }()
	s.sleep(0, 400*time.Millisecond)
	s.kill(victim)
	s.sleep(0, time.Second)
	err := s.restart(s.rng, victim)
	s.log("%s was killed; the interrupted request: %v", victim.Name, <-result)
	s.must(err)
}

// leaveAndRejoin makes a member leave, unless it has left already, and rejoins it. Call withdraw first.
func (s *faultState) leaveAndRejoin(leaver *member) {
	s.must(s.leave(leaver))
	s.sleep(0, time.Second)
	s.rejoin(leaver)
}

// rejoin makes a node that has left a member again. Half of the time, the node is first closed to clients, used alone,
// and given some keys.
func (s *faultState) rejoin(leaver *member) {
	if s.rng.IntN(2) == 0 {
		leaver.setAllowed(false)
		s.must(harness.PollEvery(retryInterval, changeTimeout, leaver.LeaveAlone))
		s.seedKeys(leaver)
	}
	s.must(s.join(leaver))
}

// decommission makes a member leave, and stops its process.
func (s *faultState) decommission(leaver *member) {
	s.withdraw(leaver)
	s.must(s.leave(leaver))
	s.stopLeaver(leaver)
}

// stopLeaver lets clients reach a node that has left for a moment longer, and then stops its process.
func (s *faultState) stopLeaver(leaver *member) {
	s.sleep(0, time.Second)
	leaver.setAllowed(false)
	s.must(s.stop(leaver))
}

// startJoiner starts a standalone node that has some keys.
func (s *faultState) startJoiner() *member {
	m := s.startNode()
	s.seedKeys(m)
	return m
}

// seedKeys writes keys to a standalone node. They must be in the cluster after its join.
func (s *faultState) seedKeys(m *member) {
	round := s.rng.Uint32()
	for i := range 30 {
		_, err := s.once.put(m.Client, fmt.Sprintf(oncePrefix+"%s-%08x-%d", m.Name, round, i))
		s.must(err)
	}
}

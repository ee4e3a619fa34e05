package chaos

import (
	"errors"
	"os"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

var processFaults = []fault{
	{"kill one", nil, func(s *faultState) {
		if s.rng.IntN(2) == 0 { // restart the node before the others notice
			victim := s.randomMember()
			s.kill(victim)
			s.sleep(0, 500*time.Millisecond)
			s.must(s.restart(s.rng, victim))
			return
		}
		s.killForAWhile(s.randomMember())
	}},
	{"kill Raft's leader", nil, func(s *faultState) { s.killForAWhile(s.mustLeader()) }},
	{"kill two at once", hasFiveNodes, func(s *faultState) { // the most that three replicas can survive
		first := s.randomMember()
		if second := s.randomMember(first); isFull(s.cluster) {
			s.killTwoOfFullCluster(first, second)
		} else {
			s.killForAWhile(first, second)
		}
	}},
	{"kill all at once", isDurable, func(s *faultState) {
		all := s.shuffled()
		s.kill(all...)
		s.sleep(0, time.Second)
		s.must(s.restart(s.rng, all...))
	}},
	{"kill a majority", isDurable, func(s *faultState) { // quorum loss: the partition map cannot change meanwhile
		all := s.shuffled()
		defer markFaulty(all...)() // requests through the survivors may fail too
		victims := all[:len(all)/2+1]
		s.kill(victims...)
		s.sleep(0, 4*time.Second)
		s.must(s.restart(s.rng, victims...))
	}},
	{"kill one again and again", isDurable, func(s *faultState) { // a crash loop
		victim := s.randomMember()
		for range 4 {
			s.kill(victim)
			s.sleep(0, 300*time.Millisecond)
			s.must(victim.launch(victim.Port))
			s.sleep(0, 2*time.Second)
		}
		s.kill(victim)
		s.must(s.restart(s.rng, victim))
	}},
	{"freeze one", nil, func(s *faultState) { s.freeze(s.randomMember()) }},
	{"freeze Raft's leader", nil, func(s *faultState) { s.freeze(s.mustLeader()) }},
	{"freeze all at once", nil, func(s *faultState) { // like a suspended machine
		all := s.shuffled()
		defer markFaulty(all...)()
		for _, m := range all {
			s.must(m.Freeze())
		}
		s.sleep(500*time.Millisecond, 6*time.Second)
		for _, m := range s.shuffled() {
			s.must(m.Thaw())
			s.sleep(0, 300*time.Millisecond)
		}
	}},
	{"kill one while another is frozen", hasFiveNodes, func(s *faultState) {
		dead := s.randomMember()
		frozen := s.randomMember(dead)
		defer markFaulty(frozen)()
		s.must(frozen.Freeze())
		s.sleep(0, 3*time.Second)
		s.kill(dead)
		s.sleep(0, 4*time.Second)
		s.must(frozen.Thaw())
		s.must(s.restart(s.rng, dead))
	}},
	{"stop one (SIGTERM)", nil, func(s *faultState) {
		victim := s.randomMember()
		s.must(s.stop(victim))
		s.awaitFailover()
		s.sleep(0, 4*time.Second)
		s.must(s.restart(s.rng, victim))
	}},
	{"stop all, a majority comes back first", isDurable, func(s *faultState) {
		all := s.shuffled()
		if len(all) > maxVoters {
			s.must(s.awaitSettled()) // after a fault, fewer nodes may vote
		}
		defer markFaulty(all...)() // requests through the nodes that restart first may fail too

		// The nodes that restart first must include a Raft quorum, even if all the late nodes are voters.
		late := (min(len(all), maxVoters) - 1) / 2
		first := s.shuffled()[:len(all)-late]
		if s.stopOrKill(all...) {
			s.must(s.restart(s.rng, first...))
			if len(all)-len(first) < replicas { // every partition has a running replica
				s.awaitWrites(first...)
			}
		} else { // don't wait for writes: the newest data may be only on the late nodes
			for _, m := range first {
				s.must(m.launch(m.Port))
			}
		}
		s.sleep(0, 4*time.Second)
		s.must(s.restart(s.rng, s.stopped()...))
		for _, m := range first {
			s.must(m.WaitReady(readyTimeout))
		}
	}},
	{"stop all, they come back at new addresses", func(c *cluster) bool { return c.durable && c.net == nil }, func(s *faultState) {
		all := s.shuffled()
		defer markFaulty(all...)()
		s.stopOrKill(all...)
		s.must(s.restartOnNewPorts())
	}},
	{"put a directory back", isDurable, func(s *faultState) { // rolls a disk back by a few seconds
		victim := s.randomMember()
		s.must(s.snapshotDataDir(victim))
		s.sleep(0, 5*time.Second)
		down := []*member{victim}
		if s.rng.IntN(2) == 0 {
			down = s.shuffled()
		}
		s.kill(down...)
		s.must(victim.rollBackDataDir())
		s.must(s.restart(s.rng, down...))
	}},
	{"rolling restart (SIGTERM)", isDurable, func(s *faultState) {
		for _, m := range slices.Clone(s.members) {
			s.must(s.stop(m))
			s.must(s.restart(s.rng, m))
		}
	}},
}

// killForAWhile kills the victims, waits for the failover, and restarts them some time later.
func (s *faultState) killForAWhile(victims ...*member) {
	s.kill(victims...)
	s.awaitFailover()
	s.sleep(0, 4*time.Second)
	s.must(s.restart(s.rng, victims...))
}

// stopOrKill terminates the nodes in one of two ways, at random: SIGTERM to all at once, or SIGTERM or SIGKILL to one
// after another, with random gaps.
func (s *faultState) stopOrKill(nodes ...*member) (atOnce bool) {
	if s.rng.IntN(2) == 0 {
		s.must(harness.Concurrently(nodes, s.stop))
		return true
	}
	for _, m := range nodes {
		if s.rng.IntN(3) == 0 {
			s.kill(m)
		} else {
			s.must(s.stop(m))
		}
		if s.rng.IntN(2) == 0 {
			s.sleep(0, 5*time.Second)
		}
	}
	return false
}

// snapshotDataDir copies a node's data directory while the node is frozen, so that the copy is crash-consistent.
func (s *faultState) snapshotDataDir(m *member) error {
	defer markFaulty(m)()
	if err := m.Freeze(); err != nil {
		return err
	}
	return errors.Join(os.CopyFS(m.DataDir+".copy", os.DirFS(m.DataDir)), m.Thaw())
}

// freeze pauses the victims for longer than their leases last, and until the others have taken over.
func (s *faultState) freeze(victims ...*member) {
	defer markFaulty(victims...)()
	for _, m := range victims {
		s.must(m.Freeze())
	}
	s.sleep(4*time.Second, 10*time.Second)
	s.awaitFailover()
	for _, m := range victims {
		s.must(m.Thaw())
	}
}

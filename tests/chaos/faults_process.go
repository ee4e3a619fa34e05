package chaos

import (
	"errors"
	"os"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

var processFaults = []fault{
	{"kill one", nil, func(s *scene) {
		if s.rng.IntN(2) == 0 { // it comes back before the others have noticed
			victim := s.randomMember()
			s.kill(victim)
			s.sleep(0, 500*time.Millisecond)
			s.must(s.restart(s.rng, victim))
			return
		}
		s.killForAWhile(s.randomMember())
	}},
	{"kill Raft's leader", nil, func(s *scene) { s.killForAWhile(s.mustLeader()) }},
	{"kill two at once", hasFiveNodes, func(s *scene) { // as many as may die of three copies
		first := s.randomMember()
		s.killForAWhile(first, s.randomMember(first))
	}},
	{"kill all at once", isDurable, func(s *scene) {
		all := s.shuffled()
		s.kill(all...)
		s.sleep(0, time.Second)
		s.must(s.restart(s.rng, all...))
	}},
	{"kill a majority", isDurable, func(s *scene) { // for a while the map cannot change
		all := s.shuffled()
		defer markFaulty(all...)() // those that live wait for the dead
		victims := all[:len(all)/2+1]
		s.kill(victims...)
		s.sleep(0, 4*time.Second)
		s.must(s.restart(s.rng, victims...))
	}},
	{"kill one again and again", isDurable, func(s *scene) { // soon after each start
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
	{"freeze one", nil, func(s *scene) { s.freeze(s.randomMember()) }},
	{"freeze Raft's leader", nil, func(s *scene) { s.freeze(s.mustLeader()) }},
	{"freeze all at once", nil, func(s *scene) { // like a machine that is suspended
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
	{"kill one while another is frozen", hasFiveNodes, func(s *scene) {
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
	{"stop one (SIGTERM)", nil, func(s *scene) {
		victim := s.randomMember()
		s.must(s.stop(victim))
		s.awaitFailover()
		s.sleep(0, 4*time.Second)
		s.must(s.restart(s.rng, victim))
	}},
	{"stop all, a majority comes back first", isDurable, func(s *scene) {
		all := s.shuffled()
		defer markFaulty(all...)() // those that are back wait for the others
		first := s.shuffled()[:len(all)/2+1]
		if s.stopOrKill(all...) {
			s.must(s.restart(s.rng, first...))
			if len(all)-len(first) < replicas { // each partition has a copy that is back
				s.awaitWrites(first...)
			}
		} else { // the last ones to stop may have the newest data alone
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
	{"stop all, they come back at new addresses", func(c *cluster) bool { return c.durable && c.net == nil }, func(s *scene) {
		all := s.shuffled()
		defer markFaulty(all...)()
		s.stopOrKill(all...)
		s.must(s.restartOnNewPorts())
	}},
	{"put a directory back", isDurable, func(s *scene) { // as it was some time ago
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
	{"rolling restart (SIGTERM)", isDurable, func(s *scene) {
		for _, m := range slices.Clone(s.members) {
			s.must(s.stop(m))
			s.must(s.restart(s.rng, m))
		}
	}},
}

// killForAWhile kills the victims and waits until others serve their partitions. Some time later it starts
// the victims again.
func (s *scene) killForAWhile(victims ...*member) {
	s.kill(victims...)
	s.awaitFailover()
	s.sleep(0, 4*time.Second)
	s.must(s.restart(s.rng, victims...))
}

// stopOrKill ends nodes. Either all get SIGTERM at once, or each in this order gets SIGTERM or kill -9, with
// random pauses.
func (s *scene) stopOrKill(nodes ...*member) (atOnce bool) {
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

// snapshotDataDir copies the data directory of a node while the node is frozen. So the copy is like a snapshot of
// its disk.
func (s *scene) snapshotDataDir(m *member) error {
	defer markFaulty(m)()
	if err := m.Freeze(); err != nil {
		return err
	}
	return errors.Join(os.CopyFS(m.DataDir+".copy", os.DirFS(m.DataDir)), m.Thaw())
}

// freeze stops the victims for up to ten seconds, which is longer than their leases last.
func (s *scene) freeze(victims ...*member) {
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

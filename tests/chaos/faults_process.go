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
			victim := s.any()
			s.kill(victim)
			s.wait(0, 500*time.Millisecond)
			s.must(s.restart(s.rng, victim))
			return
		}
		s.killForAWhile(s.any())
	}},
	{"kill Raft's leader", nil, func(s *scene) { s.killForAWhile(s.mustLead()) }},
	{"kill two at once", fiveNodes, func(s *scene) { // as many as may die of three copies
		first := s.any()
		s.killForAWhile(first, s.any(first))
	}},
	{"kill all at once", durable, func(s *scene) {
		all := s.shuffled()
		s.kill(all...)
		s.wait(0, time.Second)
		s.must(s.restart(s.rng, all...))
	}},
	{"kill a majority", durable, func(s *scene) { // for a while the map cannot change
		all := s.shuffled()
		defer afflict(all...)() // those that live wait for the dead
		victims := all[:len(all)/2+1]
		s.kill(victims...)
		s.wait(0, 4*time.Second)
		s.must(s.restart(s.rng, victims...))
	}},
	{"kill one again and again", durable, func(s *scene) { // soon after each start
		victim := s.any()
		for range 4 {
			s.kill(victim)
			s.wait(0, 300*time.Millisecond)
			s.must(victim.launch(victim.Port))
			s.wait(0, 2*time.Second)
		}
		s.kill(victim)
		s.must(s.restart(s.rng, victim))
	}},
	{"freeze one", nil, func(s *scene) { s.freeze(s.any()) }},
	{"freeze Raft's leader", nil, func(s *scene) { s.freeze(s.mustLead()) }},
	{"freeze all at once", nil, func(s *scene) { // like a machine that is suspended
		all := s.shuffled()
		defer afflict(all...)()
		for _, m := range all {
			s.must(m.Freeze())
		}
		s.wait(500*time.Millisecond, 6*time.Second)
		for _, m := range s.shuffled() {
			s.must(m.Thaw())
			s.wait(0, 300*time.Millisecond)
		}
	}},
	{"kill one while another is frozen", fiveNodes, func(s *scene) {
		dead := s.any()
		frozen := s.any(dead)
		defer afflict(frozen)()
		s.must(frozen.Freeze())
		s.wait(0, 3*time.Second)
		s.kill(dead)
		s.wait(0, 4*time.Second)
		s.must(frozen.Thaw())
		s.must(s.restart(s.rng, dead))
	}},
	{"stop one (SIGTERM)", nil, func(s *scene) {
		victim := s.any()
		s.must(s.stop(victim))
		s.awaitOthers()
		s.wait(0, 4*time.Second)
		s.must(s.restart(s.rng, victim))
	}},
	{"stop all, a majority comes back first", durable, func(s *scene) {
		all := s.shuffled()
		defer afflict(all...)() // those that are back wait for the others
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
		s.wait(0, 4*time.Second)
		s.must(s.restart(s.rng, s.down()...))
		for _, m := range first {
			s.must(m.WaitReady(readyWithin))
		}
	}},
	{"stop all, they come back at new addresses", func(c *cluster) bool { return c.durable && c.net == nil }, func(s *scene) {
		all := s.shuffled()
		defer afflict(all...)()
		s.stopOrKill(all...)
		s.must(s.moveAll())
	}},
	{"put a directory back", durable, func(s *scene) { // as it was some time ago
		victim := s.any()
		s.must(s.copyData(victim))
		s.wait(0, 5*time.Second)
		down := []*member{victim}
		if s.rng.IntN(2) == 0 {
			down = s.shuffled()
		}
		s.kill(down...)
		s.must(victim.putDataBack())
		s.must(s.restart(s.rng, down...))
	}},
	{"rolling restart (SIGTERM)", durable, func(s *scene) {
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
	s.awaitOthers()
	s.wait(0, 4*time.Second)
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
			s.wait(0, 5*time.Second)
		}
	}
	return false
}

// copyData copies the data directory of a node while the node is frozen. So the copy is like a snapshot of
// its disk.
func (s *scene) copyData(m *member) error {
	defer afflict(m)()
	if err := m.Freeze(); err != nil {
		return err
	}
	return errors.Join(os.CopyFS(m.DataDir+".copy", os.DirFS(m.DataDir)), m.Thaw())
}

// freeze stops the victims for up to ten seconds, which is longer than their leases last.
func (s *scene) freeze(victims ...*member) {
	defer afflict(victims...)()
	for _, m := range victims {
		s.must(m.Freeze())
	}
	s.wait(4*time.Second, 10*time.Second)
	s.awaitOthers()
	for _, m := range victims {
		s.must(m.Thaw())
	}
}

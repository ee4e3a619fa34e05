package chaos

import (
	"slices"
	"time"
)

// minorityFaults hit the links of one node, or of one zone. They last until the others have served every
// partition, so a cluster that only recovers afterwards does not pass.
var minorityFaults = []fault{
	{"one node flaps, then dies", hasProxies, func(s *scene) { s.flapAndDie(s.any()) }},
	{"Raft's leader flaps, then dies", hasProxies, func(s *scene) { s.flapAndDie(s.mustLead()) }},
	{"a zone flaps, then dies", canCutZone, func(s *scene) { s.flapAndDie(s.anyZone()...) }},
	{"cut one off and on", hasProxies, func(s *scene) { s.flap(s.any()) }},
	{"cut a zone off and on", canCutZone, func(s *scene) { s.flap(s.anyZone()...) }},
	{"hold all that one node sends", hasProxies, func(s *scene) { s.holdOneWay(true, s.any()) }},
	{"hold all that one node gets", hasProxies, func(s *scene) { s.holdOneWay(false, s.any()) }},
	{"hold all that a zone sends", canCutZone, func(s *scene) { s.holdOneWay(true, s.anyZone()...) }},
	{"hold all that a zone gets", canCutZone, func(s *scene) { s.holdOneWay(false, s.anyZone()...) }},
	{"cut all but Raft around one node", hasProxies, func(s *scene) { s.cutData(s.any()) }},
	{"cut all but Raft around Raft's leader", hasProxies, func(s *scene) { s.cutData(s.mustLead()) }},
	{"cut all but Raft around a zone", canCutZone, func(s *scene) { s.cutData(s.anyZone()...) }},
	{"freeze one briefly, again and again", nil, func(s *scene) { s.stutter(s.any()) }},
	{"freeze a zone briefly, again and again", canLoseZone, func(s *scene) { s.stutter(s.anyZone()...) }},
}

func canCutZone(c *cluster) bool { return hasProxies(c) && canLoseZone(c) }

// flapAndDie cuts the victims off until they find the others silent. The line is then back for just long enough
// that their proposals reach Raft, and they die.
func (s *scene) flapAndDie(victims ...*member) {
	defer afflict(victims...)()
	s.net.set(rule{hold: true}, s.border(victims...)...)
	s.wait(1100*time.Millisecond, 1500*time.Millisecond)
	s.net.heal()
	s.wait(10*time.Millisecond, 80*time.Millisecond)
	s.killForAWhile(victims...)
}

func (s *scene) flap(victims ...*member) {
	defer afflict(victims...)()
	border := s.border(victims...)
	s.repeatUntilServed(6, func() {
		s.net.set(s.broken(), border...)
		s.wait(50*time.Millisecond, 2*time.Second)
		s.net.heal()
		s.wait(20*time.Millisecond, 600*time.Millisecond)
	})
}

// stutter freezes the victims for about as long as a lease, again and again.
func (s *scene) stutter(victims ...*member) {
	defer afflict(victims...)()
	s.repeatUntilServed(4, func() {
		for _, m := range victims {
			s.must(m.Freeze())
		}
		s.wait(100*time.Millisecond, 2500*time.Millisecond)
		for _, m := range victims {
			s.must(m.Thaw())
		}
		s.wait(50*time.Millisecond, 500*time.Millisecond)
	})
}

// holdOneWay holds what the victims send to the others, or what they get from them.
func (s *scene) holdOneWay(sent bool, victims ...*member) {
	ways := slices.DeleteFunc(s.border(victims...), func(w way) bool { return slices.Contains(names(victims...), w.from) != sent })
	s.disturbUntilServed(rule{hold: true}, ways, victims...)
}

// cutData cuts all but Raft's connections, so Raft's leader never says that the victims are down.
func (s *scene) cutData(victims ...*member) {
	r := s.broken()
	r.kinds = allButRaft
	s.disturbUntilServed(r, s.border(victims...), victims...)
}

func (s *scene) disturbUntilServed(r rule, ways []way, victims ...*member) {
	defer afflict(victims...)()
	s.net.set(r, ways...)
	s.wait(2*time.Second, 10*time.Second)
	s.awaitOthers()
	s.net.heal()
}

// repeatUntilServed repeats a fault at least so many times, and until the others have served every partition.
// They are asked from the second time on.
func (s *scene) repeatUntilServed(times int, once func()) {
	once()
	failure := make(chan any, 1)
	go func() {
		defer func() { failure <- recover() }()
		s.awaitOthers()
	}()
	for i := 1; i < times || len(failure) == 0; i++ { // awaitOthers gives up in the end
		once()
	}
	if f := <-failure; f != nil {
		panic(f)
	}
}

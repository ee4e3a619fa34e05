package chaos

import (
	"slices"
	"time"

	"pipelinedht/tests/faultinject"
)

// minorityFaults hit the links of one node or one zone. They last until the other nodes have served every partition,
// so a cluster that recovers only after the fault does not pass.
var minorityFaults = []fault{
	{"one node flaps, then dies", hasProxies, func(s *faultState) { s.flapAndDie(s.randomMember()) }},
	{"Raft's leader flaps, then dies", hasProxies, func(s *faultState) { s.flapAndDie(s.mustLeader()) }},
	{"a zone flaps, then dies", canCutZone, func(s *faultState) { s.flapAndDie(s.randomZone()...) }},
	{"cut one off and on", hasProxies, func(s *faultState) { s.flap(s.randomMember()) }},
	{"cut a zone off and on", canCutZone, func(s *faultState) { s.flap(s.randomZone()...) }},
	{"hold all that one node sends", hasProxies, func(s *faultState) { s.holdOneWay(true, s.randomMember()) }},
	{"hold all that one node gets", hasProxies, func(s *faultState) { s.holdOneWay(false, s.randomMember()) }},
	{"hold all that a zone sends", canCutZone, func(s *faultState) { s.holdOneWay(true, s.randomZone()...) }},
	{"hold all that a zone gets", canCutZone, func(s *faultState) { s.holdOneWay(false, s.randomZone()...) }},
	{"cut all but Raft around one node", hasProxies, func(s *faultState) { s.cutData(s.randomMember()) }},
	{"cut all but Raft around Raft's leader", hasProxies, func(s *faultState) { s.cutData(s.mustLeader()) }},
	{"cut all but Raft around a zone", canCutZone, func(s *faultState) { s.cutData(s.randomZone()...) }},
	{"freeze one briefly, again and again", nil, func(s *faultState) { s.stutter(s.randomMember()) }},
	{"freeze a zone briefly, again and again", canLoseZone, func(s *faultState) { s.stutter(s.randomZone()...) }},
}

func canCutZone(c *cluster) bool { return hasProxies(c) && canLoseZone(c) }

// flapAndDie isolates the victims until they suspect the other nodes. It then heals the network for just long enough
// that their proposals to drop those nodes reach Raft, and kills the victims.
func (s *faultState) flapAndDie(victims ...*member) {
	defer markFaulty(victims...)()
	s.net.Set(faultinject.Rule{Hold: true}, s.routesAcross(victims...)...)
	s.sleep(1100*time.Millisecond, 1500*time.Millisecond)
	s.net.Heal()
	s.sleep(10*time.Millisecond, 80*time.Millisecond)
	s.killForAWhile(victims...)
}

func (s *faultState) flap(victims ...*member) {
	defer markFaulty(victims...)()
	border := s.routesAcross(victims...)
	s.repeatUntilServed(6, func() {
		s.net.Set(s.cutOrHold(), border...)
		s.sleep(50*time.Millisecond, 2*time.Second)
		s.net.Heal()
		s.sleep(20*time.Millisecond, 600*time.Millisecond)
	})
}

// stutter repeatedly freezes the victims for about the length of a lease.
func (s *faultState) stutter(victims ...*member) {
	defer markFaulty(victims...)()
	s.repeatUntilServed(4, func() {
		for _, m := range victims {
			s.must(m.Freeze())
		}
		s.sleep(100*time.Millisecond, 2500*time.Millisecond)
		for _, m := range victims {
			s.must(m.Thaw())
		}
		s.sleep(50*time.Millisecond, 500*time.Millisecond)
	})
}

// holdOneWay creates an asymmetric network partition. It holds the victims' outbound traffic if sent is true, and
// otherwise their inbound traffic.
func (s *faultState) holdOneWay(sent bool, victims ...*member) {
	routes := slices.DeleteFunc(s.routesAcross(victims...), func(w faultinject.Route) bool { return slices.Contains(names(victims...), w.From) != sent })
	s.disturbUntilServed(faultinject.Rule{Hold: true}, routes, victims...)
}

// cutData blocks all traffic between the victims and the other nodes except Raft's. Replication then fails, but the
// Raft leader never marks the victims down.
func (s *faultState) cutData(victims ...*member) {
	r := s.cutOrHold()
	r.Filter = faultinject.AllButRaft
	s.disturbUntilServed(r, s.routesAcross(victims...), victims...)
}

func (s *faultState) disturbUntilServed(r faultinject.Rule, routes []faultinject.Route, victims ...*member) {
	defer markFaulty(victims...)()
	s.net.Set(r, routes...)
	s.sleep(2*time.Second, 10*time.Second)
	s.awaitFailover()
	s.net.Heal()
}

// repeatUntilServed repeats round at least the given number of times, and until the healthy nodes have served every
// partition. That check starts after the first round.
func (s *faultState) repeatUntilServed(times int, round func()) {
	round()
	failure := make(chan any, 1)
	go func() {
		defer func() { failure <- recover() }()
		s.awaitFailover()
	}()
	for i := 1; i < times || len(failure) == 0; i++ { // awaitFailover has a timeout
		round()
	}
	if f := <-failure; f != nil {
		panic(f)
	}
}

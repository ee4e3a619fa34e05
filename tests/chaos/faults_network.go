package chaos

import (
	"time"

	"pipelinedht/tests/faultinject"
)

// networkFaults cut, hold or delay the connections between nodes. Clients still reach every node.
var networkFaults = []fault{
	{"isolate one", hasProxies, func(s *faultState) { s.isolate(s.randomMember()) }},
	{"isolate Raft's leader", hasProxies, func(s *faultState) { s.isolate(s.mustLeader()) }},
	{"split off a minority", func(c *cluster) bool { return hasProxies(c) && hasFiveNodes(c) }, func(s *faultState) {
		maxMinority := (len(s.members) - 1) / 2
		victims := s.shuffled()[:2+s.rng.IntN(maxMinority-1)]
		if len(victims) < replicas {
			s.isolate(victims...)
			return
		}
		// Requests through the majority may fail too, because the victims may hold all replicas of a partition.
		others := s.healthy(victims...)
		s.disturb(s.cutOrHold(), faultinject.RoutesBetween(names(victims...), names(others...)), s.members...)
	}},
	{"kill one while another is cut off", func(c *cluster) bool { return hasProxies(c) && hasFiveNodes(c) }, func(s *faultState) {
		dead := s.randomMember()
		isolated := s.randomMember(dead)
		defer markFaulty(isolated)()
		s.net.Set(s.cutOrHold(), s.routesAround(isolated)...)
		s.sleep(0, 3*time.Second)
		s.kill(dead)
		s.sleep(0, 4*time.Second)
		s.net.Heal()
		s.must(s.restart(s.rng, dead))
	}},
	{"cut between two nodes", hasProxies, func(s *faultState) {
		a := s.randomMember()
		b := s.randomMember(a)
		s.disturb(s.cutOrHold(), faultinject.RoutesBetween(names(a), names(b)), a, b)
	}},
	{"hold one way between two nodes", hasProxies, func(s *faultState) {
		a := s.randomMember()
		b := s.randomMember(a)
		s.disturb(faultinject.Rule{Hold: true}, []faultinject.Route{{From: a.Name, To: b.Name}}, a, b)
	}},
	{"cut one node's Raft only", hasProxies, func(s *faultState) {
		r := s.cutOrHold()
		r.Filter = faultinject.OnlyRaft
		s.disturb(r, s.routesAround(s.randomMember())) // no request should fail
	}},
	{"slow network everywhere", hasProxies, func(s *faultState) {
		all := names(s.members...)
		s.disturb(faultinject.Rule{Delay: s.randDuration(time.Millisecond, 60*time.Millisecond)}, faultinject.RoutesBetween(all, all))
	}},
	{"slow network around one node", hasProxies, func(s *faultState) {
		a := s.randomMember()
		s.disturb(faultinject.Rule{Delay: s.randDuration(50*time.Millisecond, time.Second)}, s.routesAround(a), a)
	}},
}

// disturb applies a rule to some routes for a while. Requests through the affected nodes may fail meanwhile.
func (s *faultState) disturb(r faultinject.Rule, routes []faultinject.Route, affected ...*member) {
	defer markFaulty(affected...)()
	s.net.Set(r, routes...)
	s.sleep(2*time.Second, 10*time.Second)
	s.net.Heal()
}

// isolate cuts the victims off from the other nodes, which must have a replica of every partition and take over.
func (s *faultState) isolate(victims ...*member) {
	defer markFaulty(victims...)()
	s.net.Set(s.cutOrHold(), s.routesAcross(victims...)...)
	s.sleep(4*time.Second, 10*time.Second)
	s.awaitFailover()
	s.net.Heal()
}

// routesAround returns the routes between a node and all other members, in both directions.
func (s *faultState) routesAround(m *member) []faultinject.Route {
	return faultinject.RoutesBetween(names(m), names(s.members...))
}

// cutOrHold returns one of the two rules that block all traffic, at random.
func (s *faultState) cutOrHold() faultinject.Rule {
	if s.rng.IntN(2) == 0 {
		return faultinject.Rule{Cut: true}
	}
	return faultinject.Rule{Hold: true}
}

// routesAcross returns the routes between the victims and the other healthy members, in both directions.
func (s *faultState) routesAcross(victims ...*member) []faultinject.Route {
	return faultinject.RoutesBetween(names(victims...), names(s.healthy(victims...)...))
}

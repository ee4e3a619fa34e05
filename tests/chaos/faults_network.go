package chaos

import "time"

// networkFaults cut, hold or delay the connections between nodes. Clients still reach every node.
var networkFaults = []fault{
	{"isolate one", hasProxies, func(s *scene) { s.isolate(s.any()) }},
	{"isolate Raft's leader", hasProxies, func(s *scene) { s.isolate(s.mustLead()) }},
	{"split off a minority", func(c *cluster) bool { return hasProxies(c) && fiveNodes(c) }, func(s *scene) {
		most := (len(s.members) - 1) / 2
		victims := s.shuffled()[:2+s.rng.IntN(most-1)]
		if len(victims) < replicas {
			s.isolate(victims...)
			return
		}
		others := s.well(victims...) // they may wait for copies that are all among the victims
		s.disturb(s.broken(), both(names(victims...), names(others...)), s.members...)
	}},
	{"kill one while another is cut off", func(c *cluster) bool { return hasProxies(c) && fiveNodes(c) }, func(s *scene) {
		dead := s.any()
		lonely := s.any(dead)
		defer afflict(lonely)()
		s.net.set(s.broken(), s.around(lonely)...)
		s.wait(0, 3*time.Second)
		s.kill(dead)
		s.wait(0, 4*time.Second)
		s.net.heal()
		s.must(s.restart(s.rng, dead))
	}},
	{"cut between two nodes", hasProxies, func(s *scene) {
		a := s.any()
		b := s.any(a)
		s.disturb(s.broken(), both(names(a), names(b)), a, b)
	}},
	{"hold one way between two nodes", hasProxies, func(s *scene) {
		a := s.any()
		b := s.any(a)
		s.disturb(rule{hold: true}, []way{{a.Name, b.Name}}, a, b)
	}},
	{"cut one node's Raft only", hasProxies, func(s *scene) {
		r := s.broken()
		r.kinds = onlyRaft
		s.disturb(r, s.around(s.any())) // no request should fail
	}},
	{"slow network everywhere", hasProxies, func(s *scene) {
		all := names(s.members...)
		s.disturb(rule{delay: s.between(time.Millisecond, 60*time.Millisecond)}, both(all, all))
	}},
	{"slow network around one node", hasProxies, func(s *scene) {
		a := s.any()
		s.disturb(rule{delay: s.between(50*time.Millisecond, time.Second)}, s.around(a), a)
	}},
}

// disturb puts a rule on some ways for a while. Requests through the afflicted nodes may fail meanwhile.
func (s *scene) disturb(r rule, ways []way, afflicted ...*member) {
	defer afflict(afflicted...)()
	s.net.set(r, ways...)
	s.wait(2*time.Second, 10*time.Second)
	s.net.heal()
}

// isolate cuts victims off from the others, which have copies of everything and take over.
func (s *scene) isolate(victims ...*member) {
	defer afflict(victims...)()
	s.net.set(s.broken(), s.border(victims...)...)
	s.wait(4*time.Second, 10*time.Second)
	s.awaitOthers()
	s.net.heal()
}

// around returns both ways between a node and all others.
func (s *scene) around(m *member) []way { return both(names(m), names(s.members...)) }

// broken returns a random rule with which connections do not work.
func (s *scene) broken() rule {
	if s.rng.IntN(2) == 0 {
		return rule{cut: true}
	}
	return rule{hold: true}
}

// border returns both ways between the victims and all other members.
func (s *scene) border(victims ...*member) []way {
	return both(names(victims...), names(s.well(victims...)...))
}

package chaos

import (
	"errors"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// partitionFaults hit the copies of one partition. Each comes at the moment for which the copy protocol has a
// rule. If nodes leave out this rule, clients get a wrong answer: see planted_test.go.
var partitionFaults = []fault{
	{"freeze a primary, which hears nothing when it goes on", hasProxies, func(s *scene) {
		// Another copy has taken over meanwhile and has a new value. So the old primary must not answer reads
		// any more.
		t := s.pickTarget(func(leader *member, copies []*member) bool { return leader != copies[0] })
		if t == nil {
			return
		}
		defer afflict(t.copies...)()
		primary, key := t.copies[0], t.key("register")
		s.net.set(rule{hold: true}, s.around(primary)...)
		s.must(primary.Freeze())
		t.await(primary.Name+" is replaced", func(p *harness.Placement) bool { return p.Primary.Name != primary.Name })
		t.write(t.witness.Client, key, "without "+primary.Name)
		s.must(primary.Thaw())
		defer t.repeat(primary, func(client *harness.Client, _ int) { t.read(client, key) })()
		s.wait(2*time.Second, 4*time.Second)
		s.net.heal()
	}},
	{"cut two copies off as the third comes back", fiveWithProxies, func(s *scene) {
		// The third comes back behind a slow connection. When it counts as in sync, the two others are cut
		// off. So it must have everything that was acknowledged.
		t := s.pickTarget(raftStays)
		if t == nil {
			return
		}
		defer afflict(t.copies...)()
		primary, other, late := t.copies[0], t.copies[1], t.copies[2]
		t.drop(late)
		defer t.repeat(primary, t.writeNew)()
		slow := way{primary.Name, late.Name}
		s.net.set(rule{delay: 500 * time.Millisecond, kinds: allButRaft}, slow)
		t.bringBack(late, slow)
		rest := slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == primary || m == other })
		s.net.set(rule{cut: true}, both(names(primary, other), names(rest...))...)
		t.awaitServed()
		t.readAll()
		s.net.heal()
	}},
	{"cut a copy off that its primary does not know to be back", fiveWithProxies, func(s *scene) {
		// By the map the copy is in sync and may take over. So the primary must not acknowledge anything
		// without it, though Raft has not told it yet.
		t := s.pickTarget(raftStays)
		if t == nil {
			return
		}
		defer afflict(t.copies...)()
		primary, other, late := t.copies[0], t.copies[1], t.copies[2]
		t.drop(late)
		var toThem []way
		for _, m := range s.members {
			if !slices.Contains(t.copies, m) {
				toThem = append(toThem, way{m.Name, primary.Name}, way{m.Name, other.Name})
			}
		}
		s.net.set(rule{delay: 350 * time.Millisecond, kinds: onlyRaft}, toThem...)
		t.bringBack(late)
		s.net.set(rule{hold: true, kinds: onlyRaft}, toThem...)
		s.net.set(rule{cut: true}, both(names(late), names(primary, other))...)
		defer t.repeat(primary, t.writeNew)()
		t.await(late.Name+" takes over, or is dropped", func(p *harness.Placement) bool {
			return p.Primary.Name == late.Name || !p.InSyncOn(late.Name)
		})
		t.awaitServed()
		t.readAll()
		s.net.heal()
	}},
	{"restart a new primary that Raft does not hear, thaw the old one", func(c *cluster) bool { return hasProxies(c) && c.durable },
		func(s *scene) { s.restartUnheard() }},
}

func fiveWithProxies(c *cluster) bool { return hasProxies(c) && len(c.well()) >= 5 }

// raftStays: Raft's leader is none of the copies.
func raftStays(leader *member, copies []*member) bool { return !slices.Contains(copies, leader) }

// restartUnheard freezes a primary, and another copy takes over. Then it restarts the new primary, which
// cannot reach Raft's leader after that. Meanwhile the old primary goes on. The new one must not grant it a
// lease before the map shows the new start, because only then it knows again that it took over.
func (s *scene) restartUnheard() {
	t := s.pickTarget(func(*member, []*member) bool { return true })
	if t == nil {
		return
	}
	defer afflict(t.copies...)()
	former, heir := t.copies[0], t.copies[1]
	t.witness = s.leadWithout(former, heir)
	key := t.key("register")
	t.write(former.Client, key, "by the former primary")
	s.net.set(rule{cut: true, kinds: onlyRaft}, s.around(former)...)
	s.must(former.Freeze())
	t.await(former.Name+" is replaced", func(p *harness.Placement) bool { return p.Primary.Name != former.Name })
	t.write(heir.Client, key, "by its heir")

	// The heir hears from one node only. So it learns the changes of the map, but cannot propose any.
	var ways []way
	for _, other := range s.members {
		if other != heir && other != former {
			ways = append(ways, both(names(heir), names(other))...)
		}
	}
	s.net.set(rule{cut: true, kinds: allButRaft}, ways...)
	s.kill(heir)
	s.must(heir.launch(heir.Port))
	s.must(harness.Poll(shownWithin, func() error {
		_, err := heir.Placement(t.place)
		return err
	}))

	s.must(former.Thaw())
	defer t.repeat(former, func(client *harness.Client, _ int) { t.read(client, key) })()
	s.wait(2*time.Second, 4*time.Second)
	s.net.heal()
	s.must(heir.WaitReady(shownWithin))
}

// leadWithout cuts Raft's connections around its leader until none of these nodes is the leader. It returns
// the new leader.
func (s *scene) leadWithout(these ...*member) *member {
	for {
		leader := s.awaitLeader(s.members)
		if !slices.Contains(these, leader) {
			return leader
		}
		s.net.set(rule{cut: true, kinds: onlyRaft}, s.around(leader)...)
		s.awaitLeader(slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == leader }))
		s.net.heal()
	}
}

// awaitLeader waits until one of the members says that it leads Raft.
func (s *scene) awaitLeader(members []*member) (leader *member) {
	s.must(harness.Poll(shownWithin, func() error {
		for _, m := range members {
			if status, err := m.Raft(); err == nil && status.State == "leader" {
				leader = m
				return nil
			}
		}
		return errors.New("no member leads Raft")
	}))
	return leader
}

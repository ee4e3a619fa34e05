package chaos

import (
	"errors"
	"slices"
	"time"

	"pipelinedht/tests/faultinject"
	"pipelinedht/tests/harness"
)

// replicationFaults target the replicas of one partition. Each is timed to exercise one rule of the replication
// protocol. Without that rule clients would see a violation, as planted_test.go shows.
var replicationFaults = []fault{
	{"freeze a primary, which hears nothing when it goes on", hasProxies, func(s *faultState) {
		// While the primary is frozen, another replica takes over and accepts a write. The old primary must not serve
		// stale reads when it resumes.
		t := s.pickTarget(func(leader *member, replicas []*member) bool { return leader != replicas[0] })
		if t == nil {
			return
		}
		defer markFaulty(t.replicas...)()
		primary, key := t.replicas[0], t.newKey("register")
		s.net.Set(faultinject.Rule{Hold: true}, s.routesAround(primary)...)
		s.must(primary.Freeze())
		t.await(primary.Name+" is replaced", func(p *harness.Placement) bool { return p.Primary.Name != primary.Name })
		t.write(t.observer.Client, key, "without "+primary.Name)
		s.must(primary.Thaw())
		defer t.startLoop(primary, func(client *harness.Client, _ int) { t.read(client, key) })()
		s.sleep(2*time.Second, 4*time.Second)
		s.net.Heal()
	}},
	{"cut two copies off as the third comes back", hasFiveWithProxies, func(s *faultState) {
		// The third replica rejoins over a slow link. As soon as it is in sync, the other two are cut off, so it must
		// have every acknowledged write by then.
		t := s.pickTarget(leaderHoldsNoReplica)
		if t == nil {
			return
		}
		defer markFaulty(t.replicas...)()
		primary, other, late := t.replicas[0], t.replicas[1], t.replicas[2]
		t.drop(late)
		defer t.startLoop(primary, t.writeNew)()
		slow := faultinject.Route{From: primary.Name, To: late.Name}
		s.net.Set(faultinject.Rule{Delay: 500 * time.Millisecond, Filter: faultinject.AllButRaft}, slow)
		if !t.reconnect(late, slow) {
			s.net.Heal()
			return
		}
		rest := slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == primary || m == other })
		s.net.Set(faultinject.Rule{Cut: true}, faultinject.RoutesBetween(names(primary, other), names(rest...))...)
		t.awaitServed()
		t.readAll()
		s.net.Heal()
	}},
	{"cut a copy off that its primary does not know to be back", hasFiveWithProxies, func(s *faultState) {
		// The partition map lists the returning replica as in sync, so it may take over. The primary has not learned
		// that from Raft yet, but must still not acknowledge writes that the replica lacks.
		t := s.pickTarget(leaderHoldsNoReplica)
		if t == nil {
			return
		}
		defer markFaulty(t.replicas...)()
		primary, other, late := t.replicas[0], t.replicas[1], t.replicas[2]
		t.drop(late)
		var toReplicas []faultinject.Route
		for _, m := range s.members {
			if !slices.Contains(t.replicas, m) {
				toReplicas = append(toReplicas, faultinject.Route{From: m.Name, To: primary.Name}, faultinject.Route{From: m.Name, To: other.Name})
			}
		}
		s.net.Set(faultinject.Rule{Delay: 350 * time.Millisecond, Filter: faultinject.OnlyRaft}, toReplicas...)
		if !t.reconnect(late) {
			s.net.Heal()
			return
		}
		s.net.Set(faultinject.Rule{Hold: true, Filter: faultinject.OnlyRaft}, toReplicas...)
		s.net.Set(faultinject.Rule{Cut: true}, faultinject.RoutesBetween(names(late), names(primary, other))...)
		defer t.startLoop(primary, t.writeNew)()
		t.await(late.Name+" takes over, or is dropped", func(p *harness.Placement) bool {
			return p.Primary.Name == late.Name || !p.InSyncOn(late.Name)
		})
		t.awaitServed()
		t.readAll()
		s.net.Heal()
	}},
	{"restart a new primary that Raft does not hear, thaw the old one", func(c *cluster) bool { return hasProxies(c) && c.durable },
		func(s *faultState) { s.restartSuccessorWithoutRaft() }},
}

func hasFiveWithProxies(c *cluster) bool { return hasProxies(c) && len(c.healthy()) >= 5 }

// leaderHoldsNoReplica reports whether the replicas exclude the Raft leader, so that cutting them off causes no election.
func leaderHoldsNoReplica(leader *member, replicas []*member) bool {
	return !slices.Contains(replicas, leader)
}

// restartSuccessorWithoutRaft freezes a primary until a successor takes over. It then restarts the successor with its
// Raft proposals blocked, and resumes the former primary. The restarted successor may not know that it took over, so it
// must not grant the former primary a lease until the partition map records the restart.
func (s *faultState) restartSuccessorWithoutRaft() {
	t := s.pickTarget(func(*member, []*member) bool { return true })
	if t == nil {
		return
	}
	defer markFaulty(t.replicas...)()
	former, successor := t.replicas[0], t.replicas[1]
	t.observer = s.moveLeaderOff(former, successor)
	key := t.newKey("register")
	t.write(former.Client, key, "by the former primary")
	s.net.Set(faultinject.Rule{Cut: true, Filter: faultinject.OnlyRaft}, s.routesAround(former)...)
	s.must(former.Freeze())
	t.await(former.Name+" is replaced", func(p *harness.Placement) bool { return p.Primary.Name != former.Name })
	t.write(successor.Client, key, "by its successor")

	// Only Raft's streams reach the successor, so it learns of changes to the map, but cannot propose any.
	var routes []faultinject.Route
	for _, other := range s.members {
		if other != successor && other != former {
			routes = append(routes, faultinject.RoutesBetween(names(successor), names(other))...)
		}
	}
	s.net.Set(faultinject.Rule{Cut: true, Filter: faultinject.AllButRaft}, routes...)
	s.kill(successor)
	s.must(successor.launch(successor.Port))
	s.must(harness.Poll(mapChangeTimeout, func() error {
		_, err := successor.Placement(t.probeKey)
		return err
	}))

	s.must(former.Thaw())
	defer t.startLoop(former, func(client *harness.Client, _ int) { t.read(client, key) })()
	s.sleep(2*time.Second, 4*time.Second)
	s.net.Heal()
	s.must(successor.WaitReady(mapChangeTimeout))
}

// moveLeaderOff forces Raft elections until the leader is none of the excluded nodes, and returns the leader.
func (s *faultState) moveLeaderOff(excluded ...*member) *member {
	for {
		leader := s.awaitLeader(s.members)
		if !slices.Contains(excluded, leader) {
			return leader
		}
		s.net.Set(faultinject.Rule{Cut: true, Filter: faultinject.OnlyRaft}, s.routesAround(leader)...)
		s.awaitLeader(slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m == leader }))
		s.net.Heal()
	}
}

// awaitLeader waits until one of the members reports that it is the Raft leader.
func (s *faultState) awaitLeader(members []*member) (leader *member) {
	s.must(harness.Poll(mapChangeTimeout, func() error {
		for _, m := range members {
			if status, err := m.Raft(); err == nil && status.State == "leader" {
				leader = m
				return nil
			}
		}
		return errors.New("no member is the Raft leader")
	}))
	return leader
}

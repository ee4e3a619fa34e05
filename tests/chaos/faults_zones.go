package chaos

import (
	"fmt"
	"os"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// zones is the number of zones in a zoned cluster. It equals the replication factor.
const zones = 3

// zoneFaults hit a whole zone at once. The other two have replicas of every partition and a Raft quorum, so they must
// serve every key meanwhile.
var zoneFaults = []fault{
	{"tell the nodes their zones, one after another", func(c *cluster) bool { return c.zoned && !c.zonesConfigured && !c.faultyEnv }, func(s *faultState) {
		for _, m := range s.shuffled() {
			s.must(s.stop(m))
			m.SetArgs(s.args(m, true)...)
			s.must(s.restart(s.rng, m))
			if !s.durable { // an in-memory node loses its replicas on restart
				s.must(s.awaitSettled())
			}
		}
		s.zonesConfigured = true
	}},
	{"kill a zone", canLoseZone, func(s *faultState) { s.killForAWhile(s.randomZone()...) }},
	{"kill a zone, whose disks are lost", func(c *cluster) bool { return c.durable && canLoseZone(c) }, (*faultState).wipeZone},
	{"five replicas, and a zone dies", func(c *cluster) bool { return c.zonesConfigured && canLoseZone(c) }, (*faultState).killZoneOfFiveReplicas},
	{"freeze a zone", canLoseZone, func(s *faultState) { s.freeze(s.randomZone()...) }},
	{"cut a zone off", canCutZone, func(s *faultState) {
		s.isolate(s.randomZone()...)
	}},
}

// canLoseZone reports whether the cluster must survive the loss of any zone. Joins and leaves can unbalance the zones
// too much for that. A node holds at most twice its even share of the replicas, so a small zone cannot have a replica
// of every partition. And each zone must have fewer than half of Raft's voters, of which there are up to five.
func canLoseZone(c *cluster) bool {
	if !c.zonesConfigured && !c.faultyEnv {
		return false
	}
	sizes, voters := make(map[string]int), 0
	for _, m := range c.members {
		sizes[m.zone]++
	}
	for _, size := range sizes {
		if 2*replicas*size < len(c.members) {
			return false
		}
		voters += min(size, 2)
	}
	return len(sizes) == zones && voters >= min(len(c.members), maxVoters)
}

func (s *faultState) randomZone() []*member {
	zone := s.randomMember().zone
	return slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return m.zone != zone })
}

// wipeZone kills all nodes of a zone, which come back with empty disks.
func (s *faultState) wipeZone() {
	s.must(s.awaitSettled()) // so that every partition has a replica in each zone
	s.settled = true
	victims := s.randomZone()
	s.kill(victims...)
	for _, m := range victims {
		s.must(os.RemoveAll(m.DataDir))
	}
	s.awaitFailover()
	s.sleep(0, 4*time.Second)
	s.must(s.restart(s.rng, victims...))
	s.must(s.awaitSettled()) // the next fault could destroy the remaining replicas
}

// killZoneOfFiveReplicas raises the replication factor to five and kills a zone, which holds up to two replicas of each
// partition. The remaining replicas must accept writes.
func (s *faultState) killZoneOfFiveReplicas() {
	s.must(s.awaitSettled())
	s.setReplicas(5)
	s.awaitReplicas(5)
	victims := s.randomZone()
	s.kill(victims...)
	s.awaitWrites(s.healthy()...)
	s.must(s.restart(s.rng, victims...))
	s.awaitReplicas(5)
	s.setReplicas(replicas)
	s.awaitReplicas(replicas)
}

// checkZoneSpread returns an error if a partition's replicas span too few zones, or if one zone has a majority of the
// Raft voters.
func (c *cluster) checkZoneSpread(ring *harness.Ring, voters []string) error {
	zone := make(map[string]string)
	names := ring.Names()
	for id, name := range names {
		for _, m := range c.members {
			if m.Name == name {
				zone[id] = m.zone
			}
		}
	}

	for p, row := range ring.Table {
		in := make(map[string]bool)
		for _, id := range row.Target {
			in[zone[id]] = true
		}
		if want := min(zones, ring.Settings.Replicas); len(in) < want {
			return fmt.Errorf("ring version %d: the replicas of partition %d are in %d zones, want %d", ring.Version, p, len(in), want)
		}
	}

	votes := make(map[string]int)
	for _, id := range voters {
		votes[zone[id]]++
		if 2*votes[zone[id]] > len(voters) {
			return fmt.Errorf("zone %s has %d of %d voters", zone[id], votes[zone[id]], len(voters))
		}
	}
	return nil
}

package chaos

import (
	"errors"
	"fmt"
	"math"
	"time"

	"pipelinedht/tests/harness"
)

// heaviest is the highest weight that a node gets.
const heaviest = 3

// settingFaults are operators who change their minds.
var settingFaults = []fault{
	{"restart one with another weight", canWeigh, func(s *scene) {
		victim := s.any()
		s.must(s.stop(victim))
		victim.weight = (victim.weight+s.rng.IntN(heaviest-1))%heaviest + 1
		victim.SetArgs(s.args(victim, s.told)...)
		s.must(s.restart(s.rng, victim))
		s.must(harness.PollEvery(askAgain, settleWithin, func() error { return errors.Join(s.cluster.settled(), s.sharedByWeight()) }))
	}},
	{"more replicas, then fewer", nil, func(s *scene) {
		s.must(s.awaitSettled())
		more := replicas + 1 + s.rng.IntN(2)
		s.setReplicas(more)
		if s.rng.IntN(2) == 0 { // while the new replicas are made
			s.wait(0, time.Second)
			s.killForAWhile(s.any())
		}
		s.awaitReplicas(more)
		s.setReplicas(replicas)
		s.awaitReplicas(replicas)
	}},
	{"fewer replicas, then more", nil, func(s *scene) {
		s.must(s.awaitSettled())
		fewer := 1 + s.rng.IntN(replicas-1)
		s.setReplicas(fewer)
		if s.wait(0, time.Second); s.rng.IntN(2) == 0 {
			s.awaitReplicas(fewer)
		}
		s.setReplicas(replicas)
		s.awaitReplicas(replicas) // the next fault counts on all of them
	}},
	{"cancel a leave", nil, (*scene).cancelLeave},
}

// canWeigh reports whether weights alone decide the shares. Zones come before them, and with few partitions a
// light node may have too few replicas for its share of the primaries.
func canWeigh(c *cluster) bool { return !c.zoned && c.partitions >= 16*len(c.members) }

// sharedByWeight returns an error unless each member is primary for its share of the partitions, give or take
// one.
func (c *cluster) sharedByWeight() error {
	ring, err := c.members[0].Ring()
	if err != nil {
		return err
	}
	total, primaries := 0, ring.Primaries()
	for _, m := range c.members {
		total += m.weight
	}
	for _, m := range c.members {
		if share := float64(c.partitions*m.weight) / float64(total); math.Abs(float64(primaries[m.Name])-share) > 1 {
			return fmt.Errorf("%s has weight %d of %d, and is primary for %d partitions, want %.1f", m.Name, m.weight, total, primaries[m.Name], share)
		}
	}
	return nil
}

// setReplicas changes the replication factor. That is safe to repeat.
func (s *scene) setReplicas(count int) {
	s.log("%d replicas", count)
	s.must(harness.PollEvery(askAgain, changeWithin, func() error { return s.any().SetReplicas(count) }))
}

// awaitReplicas waits until each partition has so many replicas in sync, or one on each node.
func (s *scene) awaitReplicas(count int) {
	s.must(harness.PollEvery(askAgain, settleWithin, func() error {
		ring, err := s.any().Ring()
		if err != nil {
			return err
		}
		for p, row := range ring.Table {
			if want := min(count, len(s.members)); len(row.InSync) != want {
				return fmt.Errorf("ring version %d: partition %d has %d replicas in sync, want %d", ring.Version, p, len(row.InSync), want)
			}
		}
		return s.cluster.settled()
	}))
}

// cancelLeave takes a leave back at a random moment. Either the node stays and the leave fails, or the cancel
// comes too late.
func (s *scene) cancelLeave() {
	leaver := s.any()
	s.withdraw(leaver)
	ended := leaver.beginLeave()
	s.wait(0, 300*time.Millisecond)
	refused := leaver.CancelLeave()
	for refused != nil && len(ended) == 0 { // the leave may not have begun yet
		s.wait(0, 20*time.Millisecond)
		refused = leaver.CancelLeave()
	}
	left := <-ended
	s.log("the cancel: %v; the leave: %v", refused, left)
	switch {
	case refused != nil:
		s.leaveAndReturn(leaver)
	case left == nil:
		s.must(fmt.Errorf("%s has confirmed both the cancel and the leave", leaver.Name))
	default:
		s.admit(leaver)
		s.must(s.awaitSettled())
	}
}

package chaos

import (
	"errors"
	"fmt"
	"math"
	"time"

	"pipelinedht/tests/harness"
)

const maxWeight = 3

// settingFaults are changes by an operator: weights, the replication factor, and a cancelled leave.
var settingFaults = []fault{
	{"restart one with another weight", canCheckWeights, func(s *faultState) {
		victim := s.randomMember()
		s.must(s.stop(victim))
		victim.weight = (victim.weight+s.rng.IntN(maxWeight-1))%maxWeight + 1
		victim.SetArgs(s.args(victim, s.zonesConfigured)...)
		s.must(s.restart(s.rng, victim))
		s.must(harness.PollEvery(retryInterval, settleTimeout, func() error { return errors.Join(s.cluster.checkSettled(), s.checkWeightedShares()) }))
	}},
	{"more replicas, then fewer", nil, func(s *faultState) {
		s.must(s.awaitSettled())
		more := replicas + 1 + s.rng.IntN(2)
		s.setReplicas(more)
		if s.rng.IntN(2) == 0 { // kill a node while the new replicas are being created
			s.sleep(0, time.Second)
			s.killForAWhile(s.randomMember())
		}
		s.awaitReplicas(more)
		s.setReplicas(replicas)
		s.awaitReplicas(replicas)
	}},
	{"fewer replicas, then more", nil, func(s *faultState) {
		s.must(s.awaitSettled())
		fewer := 1 + s.rng.IntN(replicas-1)
		s.setReplicas(fewer)
		if s.sleep(0, time.Second); s.rng.IntN(2) == 0 {
			s.awaitReplicas(fewer)
		}
		s.setReplicas(replicas)
		s.awaitReplicas(replicas) // the next fault relies on the full replication factor
	}},
	{"cancel a leave", nil, (*faultState).cancelLeave},
}

// canCheckWeights reports whether weights alone determine the nodes' shares. Zones take precedence over weights, and
// with few partitions a light node may have too few replicas for its share of the primaries.
func canCheckWeights(c *cluster) bool { return !c.zoned && c.partitions >= 16*len(c.members) }

// checkWeightedShares returns an error unless each member is primary for its share of the partitions, give or take
// one.
func (c *cluster) checkWeightedShares() error {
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

// setReplicas changes the replication factor. The request is idempotent, so it is retried.
func (s *faultState) setReplicas(count int) {
	s.log("%d replicas", count)
	s.must(harness.PollEvery(retryInterval, changeTimeout, func() error { return s.randomMember().SetReplicas(count) }))
}

// awaitReplicas waits until the cluster has settled with count in-sync replicas per partition, or one on each node.
func (s *faultState) awaitReplicas(count int) {
	s.must(harness.PollEvery(retryInterval, settleTimeout, func() error {
		ring, err := s.randomMember().Ring()
		if err != nil {
			return err
		}
		for p, row := range ring.Table {
			if want := min(count, len(s.members)); len(row.InSync) != want {
				return fmt.Errorf("ring version %d: partition %d has %d replicas in sync, want %d", ring.Version, p, len(row.InSync), want)
			}
		}
		return s.cluster.checkSettled()
	}))
}

// cancelLeave cancels a leave at a random moment. Either the cancel succeeds and the leave fails, or the cancel comes
// too late. They must not both succeed.
func (s *faultState) cancelLeave() {
	leaver := s.randomMember()
	s.withdraw(leaver)
	result := leaver.startLeave()
	s.mostlySkipShedding(leaver, result)

	s.sleep(0, 300*time.Millisecond)
	cancelErr := leaver.CancelLeave()
	for cancelErr != nil && len(result) == 0 { // the leave may not have started yet
		s.sleep(0, 20*time.Millisecond)
		cancelErr = leaver.CancelLeave()
	}

	leaveErr := <-result
	s.log("the cancel: %v; the leave: %v", cancelErr, leaveErr)
	switch {
	case cancelErr != nil:
		s.leaveAndRejoin(leaver)
	case leaveErr == nil:
		s.must(fmt.Errorf("%s has confirmed both the cancel and the leave", leaver.Name))
	default:
		s.admit(leaver)
		s.must(s.awaitSettled())
	}
}

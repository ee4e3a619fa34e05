package chaos

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// A nearly full cluster that loses two nodes may lack the space for two replicas of every partition, because it never
// deletes a healthy third replica. So all writes must return only if the survivors clearly have that space. Otherwise
// the cluster must repair as many partitions as clearly fit, spend its space in the right order, and keep the replicas
// that it has.

const (
	minInSync = 2 // the replicas that a partition needs for writes
	// spareSlots is by how many replicas the survivors' space must exceed the need, because replicas differ in size.
	spareSlots = 3
	// orderedRepairTime is how long third replicas wait for second ones, even if those make no progress.
	orderedRepairTime = 30 * time.Second
)

// survivors are the members that outlive a fault, by node ID.
type survivors map[string]*member

// among returns the survivors in the lists of node IDs, each once.
func (alive survivors) among(lists ...[]string) []string {
	ids := slices.DeleteFunc(slices.Concat(lists...), func(id string) bool { return alive[id] == nil })
	slices.Sort(ids)
	return slices.Compact(ids)
}

// countShort returns how many partitions have too few replicas for writes.
func (alive survivors) countShort(m *harness.Ring) (short int) {
	for _, row := range m.Table {
		if len(alive.among(row.InSync)) < minInSync {
			short++
		}
	}
	return short
}

// repairStatus holds the fields of GET /dht/status that show the nodes' space and running transfers.
type repairStatus struct {
	Nodes []struct {
		ID       string
		Replicas *struct {
			Used, Capacity int
			RepairReserve  int `json:"repair_reserve"`
		}
		Transfers []struct {
			Partition int
			To        string
			Snapshot  bool
		}
	}
}

// killTwoOfFullCluster is killForAWhile for a nearly full cluster, which must be settled.
func (s *faultState) killTwoOfFullCluster(victims ...*member) {
	observer := s.healthy(victims...)[0]
	before := s.readRepairMap(observer)
	alive := make(survivors)
	for _, m := range s.healthy(victims...) {
		alive[before.Peers[slices.IndexFunc(before.Peers, func(p harness.RingPeer) bool { return p.Name == m.Name })].ID] = m
	}

	need, slots, slotsOn := s.measureRoom(observer, before, alive)
	s.log("writes need %d replicas on the survivors, and %d fit", need, slots)
	if slots >= need+spareSlots {
		s.killForAWhile(victims...)
		return
	}

	logged := make(map[*member]int)
	for _, m := range alive {
		logged[m] = len(m.Log())
	}
	mayStartThird := func(p int) bool {
		wasShort := len(alive.among(before.Table[p].InSync)) < minInSync // otherwise only the third replica has a snapshot
		return wasShort && slices.ContainsFunc(s.healthy(), func(m *member) bool { return alive.restartedSnapshot(m.Log()[logged[m]:], p) })
	}
	s.kill(victims...)
	for p, evidence := range s.watchRepair(observer, before, alive, mayStartThird) {
		s.must(fmt.Errorf("partition %d got a third replica before others had their second: %s", p, evidence))
	}
	s.awaitRepairThatFits(observer, alive, slotsOn)

	s.sleep(0, 4*time.Second)
	s.must(s.restart(s.rng, victims...))
	s.awaitFailover()
}

func (s *faultState) readRepairMap(from *member) *harness.Ring {
	m, err := from.Ring()
	s.must(err)
	return m
}

// restartedSnapshot reports whether the log shows that a snapshot of partition p to a survivor had to start over.
func (alive survivors) restartedSnapshot(log string, p int) bool {
	for _, m := range alive {
		if regexp.MustCompile(fmt.Sprintf(`a snapshot begins again.* partition=%d to=%s `, p, m.Name)).MatchString(log) {
			return true
		}
	}
	return false
}

// countRepairable returns how many short partitions could get a second replica in the survivors' free slots. slotsOn
// says how many replicas fit on each survivor, including those that it has.
//
// It judges the current map, because the total space before the loss promises too much. Placement never takes space
// back, so third replicas keep their slots, and the last free slots may be on the node that has the short partitions.
func (alive survivors) countRepairable(m *harness.Ring, slotsOn map[string]int) (repairable int) {
	for id := range alive {
		free, wanted := slotsOn[id], 0
		for _, row := range m.Table {
			if slices.Contains(row.InSync, id) {
				free--
			} else if len(alive.among(row.InSync)) < minInSync {
				wanted++
			}
		}
		repairable += max(0, min(free, wanted))
	}
	return min(repairable, alive.countShort(m))
}

// awaitRepairThatFits waits until at most spareSlots partitions lack a second replica that fits. P11 sets no time for
// that, and a node backs off for 10 seconds or more if a replica does not fit, so the repair may outlast watchRepair.
func (s *faultState) awaitRepairThatFits(observer *member, alive survivors, slotsOn map[string]int) {
	s.must(harness.PollEvery(retryInterval, failoverTimeout, func() error {
		m := s.readRepairMap(observer)
		short, repairable := alive.countShort(m), alive.countRepairable(m, slotsOn)
		if repairable > spareSlots {
			return fmt.Errorf("%d partitions reject writes, although the survivors have room to repair %d", short, repairable)
		}
		s.log("the survivors seem to have room for %d of the %d partitions that are still short", repairable, short)
		return nil
	}))
}

// measureRoom returns how many replicas the survivors must hold for all writes to return, and how many fit, in all and
// on each survivor. A replica that writes wait for may use three quarters of the repair reserve.
func (s *faultState) measureRoom(observer *member, m *harness.Ring, alive survivors) (need, slots int, slotsOn map[string]int) {
	held := make(map[string]int)
	for _, row := range m.Table {
		ids := alive.among(row.InSync)
		need += max(minInSync, len(ids))
		for _, id := range ids {
			held[id]++
		}
	}

	slotsOn = make(map[string]int)
	var status repairStatus
	s.must(observer.JSON("/dht/status", &status))
	for _, n := range status.Nodes {
		switch r := n.Replicas; {
		case alive[n.ID] == nil:
		case r == nil || r.Used == 0:
			s.must(fmt.Errorf("%s reports no space", alive[n.ID].Name))
		default:
			slotsOn[n.ID] = (r.Capacity + r.RepairReserve*3/4) * held[n.ID] / r.Used
			slots += slotsOn[n.ID]
		}
	}
	return need, slots, slotsOn
}

// watchRepair follows a repair until no partition is short, or for orderedRepairTime after both deaths are known. It
// aborts the fault if a replica is deleted. It returns the partitions that got a third replica, with the evidence.
//
// mayStartThird can exempt a partition. It is called as soon as the partition has its second replica, because a snapshot
// that starts over after that is the third replica's own.
func (s *faultState) watchRepair(observer *member, last *harness.Ring, alive survivors, mayStartThird func(p int) bool) map[int]string {
	thirds := make(map[int]string)
	planned := make(map[int]bool) // the third replica existed, or may have been started, before both deaths were known
	exempt := make(map[int]bool)
	end := time.Now().Add(failoverTimeout)
	for known := false; ; time.Sleep(retryInterval / 2) {
		polledAt := time.Now()
		var status repairStatus
		if known {
			s.must(observer.JSON("/dht/status", &status))
		}
		m := s.readRepairMap(observer)
		short := alive.countShort(m)
		for p, row := range m.Table {
			had, has := alive.among(last.Table[p].InSync, last.Table[p].Former), alive.among(row.InSync, row.Former)
			if len(has) < min(len(had), replicas) {
				s.must(fmt.Errorf("partition %d had replicas on %v, and has them only on %v", p, had, has))
			}
			planned[p] = planned[p] || (!known && len(alive.among(last.Table[p].Target)) == replicas)
			if len(alive.among(last.Table[p].InSync)) < minInSync && len(alive.among(row.InSync)) >= minInSync && mayStartThird(p) {
				exempt[p] = true
			}
		}

		if short == 0 || (known && time.Now().After(end)) {
			s.log("%d partitions reject writes, and %d got a third replica meanwhile", short, len(thirds))
			maps.DeleteFunc(thirds, func(p int, _ string) bool { return exempt[p] })
			return thirds
		}
		for p, row := range m.Table {
			if !planned[p] && len(alive.among(row.InSync)) >= replicas {
				thirds[p] = fmt.Sprintf("it was in sync while %d partitions were short", short)
			}
		}
		// The status was read between the two maps, so these transfers ran while a partition was short.
		for _, n := range status.Nodes {
			for _, t := range n.Transfers {
				ids := alive.among(last.Table[t.Partition].InSync)
				isNew := !slices.ContainsFunc(ids, func(id string) bool { return alive[id].Name == t.To })
				if t.Snapshot && isNew && len(ids) >= minInSync && !planned[t.Partition] {
					thirds[t.Partition] = fmt.Sprintf("it was being sent to %s while %d partitions were short", t.To, short)
				}
			}
		}

		last = m
		isUnnoticed := func(p harness.RingPeer) bool { return alive[p.ID] == nil && p.State == "active" }
		if !known && !slices.ContainsFunc(m.Peers, isUnnoticed) {
			known = true
			end = polledAt.Add(orderedRepairTime - time.Second) // the other nodes may have known a little earlier
		} else if !known && time.Now().After(end) {
			s.must(fmt.Errorf("the deaths were not noticed within %v", failoverTimeout))
		}
	}
}

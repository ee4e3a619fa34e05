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

	room := repairRoom{alive, before, s.measureSlots(observer, before, alive)}
	need, slots := room.totals()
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
	s.awaitRepairThatFits(observer, room)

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

// repairRoom is the survivors' space just before the loss.
type repairRoom struct {
	alive  survivors
	before *harness.Ring
	slots  map[string]int // how many replicas fit on each survivor, including those that it has
}

// totals returns how many replicas the survivors must hold for all writes to return, and how many fit.
func (r repairRoom) totals() (need, slots int) {
	for _, row := range r.before.Table {
		need += max(minInSync, len(r.alive.among(row.InSync)))
	}
	for _, n := range r.slots {
		slots += n
	}
	return need, slots
}

// maxShort returns how many partitions may stay short, given the current map: those whose second replica does not fit,
// and spareSlots more. Two kinds of slots are of no use to them:
//
//   - A survivor cannot take the second replica of a partition whose first it has.
//   - P11 allows some third replicas during the repair, and never deletes one to make room.
func (r repairRoom) maxShort(now *harness.Ring) int {
	free, usable := maps.Clone(r.slots), make(map[string]int)
	for p, row := range r.before.Table {
		had, has := r.alive.among(row.InSync), r.alive.among(now.Table[p].InSync)
		for id := range r.alive {
			if slices.Contains(had, id) {
				free[id]--
			} else if len(had) < minInSync {
				usable[id]++
			}
		}
		if len(has) > max(minInSync, len(had)) {
			free[slices.DeleteFunc(has, func(id string) bool { return slices.Contains(had, id) })[0]]--
		}
	}

	short := r.alive.countShort(r.before)
	for id := range r.alive {
		short -= min(free[id], usable[id])
	}
	return max(0, short+spareSlots)
}

// awaitRepairThatFits waits until the partitions whose second replica clearly fits have one. P11 sets no time for that,
// and a node backs off for 10 seconds or more if a replica does not fit, so the repair may outlast watchRepair.
func (s *faultState) awaitRepairThatFits(observer *member, room repairRoom) {
	s.must(harness.PollEvery(retryInterval, failoverTimeout, func() error {
		m := s.readRepairMap(observer)
		short, limit := room.alive.countShort(m), room.maxShort(m)
		if short > limit {
			return fmt.Errorf("%d partitions reject writes, but the space on the survivors justifies at most %d", short, limit)
		}
		s.log("%d of %d short partitions are left, and %d may be", short, room.alive.countShort(room.before), limit)
		return nil
	}))
}

// measureSlots returns how many replicas fit on each survivor. A replica that writes wait for may use three quarters of
// the repair reserve.
func (s *faultState) measureSlots(observer *member, m *harness.Ring, alive survivors) map[string]int {
	held, slots := m.Replicas(), make(map[string]int)
	var status repairStatus
	s.must(observer.JSON("/dht/status", &status))
	for _, n := range status.Nodes {
		switch r := n.Replicas; {
		case alive[n.ID] == nil:
		case r == nil || r.Used == 0:
			s.must(fmt.Errorf("%s reports no space", alive[n.ID].Name))
		default:
			slots[n.ID] = (r.Capacity + r.RepairReserve*3/4) * held[alive[n.ID].Name] / r.Used
		}
	}
	return slots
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

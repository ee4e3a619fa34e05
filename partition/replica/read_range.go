package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
)

// A listing reads a range of keys from all partitions that this node leads, which may be a thousand. To pass the
// barrier and CheckRead in each of them would cost many times as much as the read. But leases are between nodes, and
// few partitions have a write in flight. So the Node keeps a summary, by which it checks all others at once.

// ledSummary summarizes the partitions that this node leads.
type ledSummary struct {
	// servedAt is the version of the map for which leases was computed, or 0.
	// Invariant: if it is the current version, every partition that the map gives this node is serving, and leases
	// covers all their required replicas.
	servedAt partition.Version
	leases   []neededLease

	// active has each partition at most once, and isActive the same ones.
	// Invariant: it includes all whose primary has an uncommitted write or an intent.
	active   []partition.ID
	isActive []bool // by partition
}

// neededLease is the highest term for which any partition needs a lease from a peer.
type neededLease struct {
	from *peer
	term partition.Term
}

// invalidate must be called when a primary stops serving, or its required replicas change.
func (s *ledSummary) invalidate() {
	if !failpoint.On(failpoint.StaleSummary) {
		s.servedAt = 0
	}
}

// markActive must be called when a primary gets an uncommitted write or an intent.
func (s *ledSummary) markActive(id partition.ID) {
	if !s.isActive[id] {
		s.isActive[id] = true
		s.active = append(s.active, id)
	}
}

// Contended checks the keys in [from, to) of all partitions that this node leads in the map of that version. An empty
// to means no upper bound. It returns those with an uncommitted write or an intent in the range, which the caller must
// check one by one. In the others, every key of the range has passed both the barrier and CheckRead.
//
// If ok is false, nothing has passed: there is a newer map, or some partition is not served.
func (n *Node) Contended(version partition.Version, from, to []byte, now health.Instant) (ids []partition.ID, ok bool) {
	n.setTime(now)
	n.usedAt = n.now
	if !n.up || version != n.m.Version || !n.servesAll() {
		return nil, false
	}

	n.led.active = slices.DeleteFunc(n.led.active, func(id partition.ID) bool {
		r := n.replicas[id]
		if r == nil || r.primary == nil || r.primary.isQuiet() {
			n.led.isActive[id] = false
			return true
		}
		if r.primary.isContended(from, to) {
			ids = append(ids, id)
		}
		return false
	})
	return ids, true
}

// servesAll reports whether all partitions that the map gives this node are serving, and have their leases.
func (n *Node) servesAll() bool {
	if n.led.servedAt != n.m.Version && !n.summarize() {
		return false
	}
	for _, lease := range n.led.leases {
		if !lease.from.hasLease(lease.term) && !failpoint.On(failpoint.ListWithoutLease) {
			return false
		}
	}
	return true
}

// summarize computes the needed leases. It returns false if some partition is not serving.
func (n *Node) summarize() bool {
	var leases []neededLease
	for id := range partition.ID(len(n.m.Table)) {
		if n.m.Table[id].Primary != n.cfg.Self {
			continue
		}
		p, err := n.servingPrimary(id, 0)
		if err != nil {
			return false
		}

		for _, pr := range p.required {
			i := slices.IndexFunc(leases, func(lease neededLease) bool { return lease.from == pr.peer })
			if i < 0 {
				leases = append(leases, neededLease{pr.peer, p.row.Term})
			} else {
				leases[i].term = max(leases[i].term, p.row.Term)
			}
		}
	}

	n.led.leases = leases
	n.led.servedAt = n.m.Version
	return true
}

func (p *primary) isQuiet() bool { return len(p.pending)+len(p.locks)+len(p.resolving) == 0 }

// isContended reports whether a key in [from, to) has an uncommitted write or an intent.
func (p *primary) isContended(from, to []byte) bool {
	for key := range p.pending {
		if isInRange(key, from, to) && !failpoint.On(failpoint.ListUncommitted) {
			return true
		}
	}
	return len(p.node.Locked(p.id, from, to)) > 0 && !failpoint.On(failpoint.ListLocked)
}

// isInRange reports whether key is in [from, to). An empty to means no upper bound.
func isInRange(key string, from, to []byte) bool {
	return key >= string(from) && (len(to) == 0 || key < string(to))
}

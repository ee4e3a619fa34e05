package replica

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// minority is a simulation in which only one node or zone has faults: its links flap, stall or fail in one direction,
// it pauses and restarts, and it finally dies. Throughout, the other nodes must serve every partition, and no in-sync
// set may consist only of faulty nodes.
type minority struct {
	*simulation
	inside, outside []*simNode
	// wholeLinks makes each network fault affect all of the minority's links, including Raft's. It is set in runs with
	// two replicas per partition, which could not otherwise tell which of them is isolated.
	wholeLinks bool
	over       bool
}

const (
	minorityFaults = 14 * time.Second
	// servedWithin is the longest allowed gap in a partition's reads or writes. A failover takes 2 s. A Raft election
	// can add another 2 s, as can a faulty node that gets the partition back and fails again.
	servedWithin = 9 * time.Second
)

func newMinority(seed uint64) *minority {
	m := &minority{simulation: faultFreeCluster(seed)}
	first := m.raft.latest() // safe to modify, because no node has seen this map yet
	if m.rng.IntN(2) == 0 {
		for i := range first.Peers {
			first.Peers[i].Zone = simZones[i%len(simZones)]
		}
	}

	replicas := simReplicas
	if m.wholeLinks = m.rng.IntN(4) == 0; m.wholeLinks {
		replicas = 2
	}

	for i := range first.Rows {
		row := &first.Rows[i]
		row.Target = nil
		for _, j := range m.rng.Perm(len(first.Peers)) {
			isBeside := func(id partition.NodeID) bool { return m.sameDomain(id, first.Peers[j].ID) }
			if len(row.Target) < replicas && !slices.ContainsFunc(row.Target, isBeside) {
				row.Target = append(row.Target, first.Peers[j].ID)
			}
		}
		row.Primary, row.InSync, row.MinInSync = row.Target[0], slices.Sorted(slices.Values(row.Target)), replicas-1

		client := &simClient{w: m.simulation, id: len(m.clients), only: []partition.ID{partition.ID(i)}}
		m.clients = append(m.clients, client)
		m.after(0, client.next)
	}

	victim := first.Rows[0].Target[m.rng.IntN(replicas)]
	for _, n := range m.nodes {
		if m.sameDomain(n.id, victim) {
			m.inside = append(m.inside, n)
		} else {
			m.outside = append(m.outside, n)
		}
	}
	return m
}

func (m *minority) sameDomain(a, b partition.NodeID) bool {
	pa, _ := m.raft.latest().Peer(a)
	pb, _ := m.raft.latest().Peer(b)
	return a == b || pa.Zone != "" && pa.Zone == pb.Zone
}

// disturb injects one fault, and schedules the next for about when it ends.
func (m *minority) disturb() {
	if m.over {
		return
	}

	d := time.Duration(800+m.rng.IntN(1400)) * time.Millisecond // close to the protocol's timeouts
	if m.rng.IntN(4) == 0 {
		d = time.Duration(m.rng.IntN(12000)) * time.Millisecond
	}
	m.after(max(d+time.Duration(m.rng.IntN(1000)-300)*time.Millisecond, 0), m.disturb)
	// Simulate an election, as if the Raft leader were in the minority.
	if m.rng.IntN(4) == 0 && m.now > m.raft.haltedUntil+5*time.Second {
		m.raft.haltedUntil = m.now + time.Duration(800+m.rng.IntN(800))*time.Millisecond
	}

	kind, holds := m.rng.IntN(8), m.rng.IntN(2) == 0
	cutsRaft := m.wholeLinks || m.rng.IntN(2) == 0
	for _, n := range m.inside {
		switch {
		case kind == 0:
			n.pause(d, false)
			continue
		case kind == 1:
			n.crash()
			continue
		case cutsRaft:
			n.raftCutUntil = max(n.raftCutUntil, m.now+d)
		}

		for _, other := range m.outside {
			for i, link := range [][2]partition.NodeID{{n.id, other.id}, {other.id, n.id}} {
				switch {
				case kind == 2+i: // only the opposite direction fails
				case kind < 6 || m.wholeLinks:
					m.breakLink(link, d, holds)
				case m.rng.IntN(2) == 0: // each link fails independently
					m.after(time.Duration(m.rng.IntN(1000))*time.Millisecond, func() { m.breakLink(link, d, holds) })
				}
			}
		}
	}
}

// breakLink drops the messages in one direction for d, or delays them if holds is set.
func (m *minority) breakLink(link [2]partition.NodeID, d time.Duration, holds bool) {
	m.logf("link %v fails for %v, holds: %v", link, d, holds)
	if holds {
		m.held[link] = max(m.held[link], m.now+d)
		return
	}
	m.cuts[link] = true
	m.after(d+time.Duration(m.rng.IntN(100))*time.Millisecond, func() {
		delete(m.cuts, link)
		for i, id := range link {
			n := m.node(id)
			n.whenAwake(func() { n.input(func(now health.Instant) { n.core.ReportMessageLoss(link[1-i], now) }) })
		}
	})
}

// play runs the simulation, and returns the longest time for which a partition was not served.
func (m *minority) play() (longest time.Duration, err error) {
	// Wait for every node's first map, so that its delay is not counted as an outage.
	if err := m.runUntil(maxMapDelay); err != nil {
		return 0, err
	}

	m.after(time.Second, m.disturb)
	death := m.now + time.Duration(m.rng.Int64N(int64(minorityFaults))) + 2*time.Second
	m.after(death-m.now, func() {
		m.over = true
		for _, n := range m.inside {
			n.dead = true
			n.crash()
		}
	})

	// Run until every partition has served requests at least 2 s after the minority died.
	for oldest := m.now; oldest < death+2*time.Second; {
		if err := m.runUntil(m.now + 100*time.Millisecond); err != nil {
			return longest, err
		}

		oldest = m.now
		for id, row := range m.raft.latest().Rows {
			if !slices.ContainsFunc(m.outside, func(n *simNode) bool { return slices.Contains(row.InSync, n.id) }) {
				return longest, fmt.Errorf("only the minority is in sync for partition %d: %+v", id, row)
			}
			oldest = min(oldest, m.oracle.lastRead[id], m.oracle.lastWrite[id])
			if longest = max(longest, m.now-oldest); longest > servedWithin {
				return longest, fmt.Errorf("the majority has not served partition %d since %v: %+v", id, oldest, row)
			}
		}
	}
	return longest, nil
}

// To replay a failing history: -seed N -histories 1 -events.
func TestEveryHistoryWithFaultyMinorityKeepsClusterAvailable(t *testing.T) {
	longest := make(chan time.Duration, 1)
	longest <- 0
	playHistories(t, 4, func(seed uint64) (*simulation, error) {
		m := newMinority(seed)
		gap, err := m.play()
		longest <- max(<-longest, gap)
		return m.simulation, err
	})
	t.Logf("the longest time without service: %v", <-longest)
}

package partition

import (
	"slices"
	"sort"
)

// Zone-aware placement
//
// Each partition should have replicas in as many zones as possible. The plan of the replicas has three steps:
//
//  1. Each zone gets a quota of the replicas (quotas).
//  2. Each partition gets its zones (planZones).
//  3. Each partition gets nodes in these zones (placement.plan, once for each zone).
//
// Steps 2 and 3 use the same algorithm (flow): step 2 gives each replica a zone, and step 3 a node. Without zones,
// all nodes are in one zone, and only step 3 has a choice.
//
// # Quotas
//
// Example: 900 partitions have 3 replicas each, on the nodes of three zones:
//
//	zone   nodes   quota    replicas per node  replicas per partition
//	x      5       1,200    240                1 or 2
//	y      4       960      240                1 or 2
//	z      1       540      540                0 or 1
//
// With one replica of each partition, the node in z would have 900 replicas. But its even share is 270, and no
// node gets more than twice its even share. So 360 partitions have no replica in z.
//
// A zone with a quota of 1,200 has one replica of each partition, and a second replica of 300 partitions. With Q
// partitions, each partition has floor(quota/Q) or ceil(quota/Q) replicas in a zone. No other plan with these
// quotas has fewer replicas that share a zone.

// zone is a failure domain: its nodes, and the replicas on them.
type zone struct {
	placement        // this zone's replicas, with node indexes local to the zone
	members    []int // maps a local node index to its index in planner.nodes
	partitions []int // maps a partition's index in placement to its ID
}

// size returns the number of nodes.
func (z *zone) size() int { return max(0, len(z.members)-1) }

// shareOf returns a node's minimum share of the zone's quota of replicas.
func (z *zone) shareOf(member, quota int) int {
	if z.share != nil {
		return z.share[member]
	}
	return quota / z.size()
}

// findZones groups the nodes by zone. In a cluster without zones, all nodes form one zone.
func (p *planner) findZones(m *Map) {
	names := m.zones()
	zones := make(map[string]int)
	p.zones = make([]zone, 1)
	p.zone = make([]int, len(p.nodes))
	p.member = make([]int, len(p.nodes))

	for n, id := range p.nodes {
		if n == unassigned {
			continue
		}

		z, known := zones[names[id]]
		if !known {
			z = len(p.zones)
			zones[names[id]] = z
			p.zones = append(p.zones, zone{nodes: []NodeID{unassigned}, members: []int{unassigned}})
		}

		p.zone[n] = z
		p.member[n] = len(p.zones[z].members)
		p.zones[z].nodes = append(p.zones[z].nodes, id)
		p.zones[z].members = append(p.zones[z].members, n)
	}
}

// planReplicas returns the nodes that will have replicas, by partition.
func (p *planner) planReplicas() [][]int {
	claims := p.zoneClaims()
	quotas := p.quotas(claims)
	if p.uneven {
		for z := 1; z < len(p.zones); z++ {
			p.zones[z].share = apportion(quotas[z], claims[z])
		}
	}

	for i, zones := range p.planZones(quotas) {
		for c, z := range zones {
			if c == 0 || z != zones[c-1] {
				p.addTo(z, i)
			}
			p.zones[z].replicas[len(p.zones[z].replicas)-1]++
		}
	}

	replicas := make([][]int, len(p.table))
	for _, z := range p.zones[1:] {
		for j, nodes := range z.plan(nil) {
			for c, n := range nodes {
				nodes[c] = z.members[n]
			}

			// Followers take over in the order of the target. Odd-numbered partitions list the zones in reverse order,
			// so that the primaries of a lost zone are spread over all other zones.
			if i := z.partitions[j]; i%2 == 0 {
				replicas[i] = append(replicas[i], nodes...)
			} else {
				replicas[i] = append(nodes, replicas[i]...)
			}
		}
	}
	return replicas
}

// addTo adds partition i to zone z, with no replicas yet.
func (p *planner) addTo(z, i int) {
	within := func(nodes []int) []int {
		var members []int
		for _, n := range nodes {
			if p.zone[n] == z {
				members = append(members, p.member[n])
			}
		}
		return members
	}

	preferred := unassigned
	if p.zone[p.preferred[i]] == z {
		preferred = p.member[p.preferred[i]]
	}
	p.zones[z].partitions = append(p.zones[z].partitions, i)
	p.zones[z].add(0, within(p.target[i]), within(p.inSync[i]), preferred)
}

// planZones returns the zones of each partition's replicas, ascending. A zone with two replicas is there twice.
func (p *planner) planZones(quotas []int) [][]int {
	partitions := len(p.table)
	var everywhere []int // zones in which every partition has a replica, once per replica
	for z, quota := range quotas {
		everywhere = append(everywhere, slices.Repeat([]int{z}, quota/partitions)...)
	}
	if len(everywhere) == p.replicas[0] {
		return slices.Repeat([][]int{everywhere}, partitions)
	}

	// The remaining replicas are assigned to zones by a minimum-cost flow, in which each zone counts as one node.
	others := placement{nodes: make([]NodeID, len(quotas)), share: make([]int, len(quotas))}
	for z, quota := range quotas {
		others.nodes[z] = NodeID(z)
		others.share[z] = quota % partitions
	}

	// more returns the zones in which nodes hold more replicas than the minimum that every partition has there.
	more := func(nodes []int) []int {
		var zones []int
		for c, n := range nodes {
			same := 1
			for _, other := range nodes[:c] {
				if p.zone[other] == p.zone[n] {
					same++
				}
			}
			if same == quotas[p.zone[n]]/partitions+1 {
				zones = append(zones, p.zone[n])
			}
		}
		return zones
	}

	for i := range p.table {
		others.add(p.replicas[i]-len(everywhere), more(p.target[i]), more(p.inSync[i]), p.zone[p.preferred[i]])
	}
	zones := others.plan(func(f *flow) { p.moveFromOverloaded(f, others.inSync, quotas) })
	for i := range zones {
		zones[i] = append(zones[i], everywhere...)
		slices.Sort(zones[i])
	}
	return zones
}

// moveFromOverloaded moves replicas between zones, taking them from overloaded nodes. If another node gave up a
// replica, it would then need a replica from the overloaded node, so two replicas would move instead of one.
func (p *planner) moveFromOverloaded(f *flow, inSync [][]int, quotas []int) {
	load := make([]int, len(p.nodes)) // by node: how many replicas it has
	for _, nodes := range p.target {
		for _, n := range nodes {
			load[n]++
		}
	}

	// move takes replicas from nodes whose load exceeds share+above, where share is the node's share within its zone.
	move := func(above int, isDonor func(i, n int) bool, to [][]int) {
		var donor int
		hasDonor := func(i, z int) bool {
			at := slices.IndexFunc(p.target[i], func(n int) bool {
				return p.zone[n] == z && load[n] > p.zones[z].shareOf(p.member[n], quotas[z])+above && isDonor(i, n)
			})
			if at >= 0 {
				donor = p.target[i][at]
			}
			return at >= 0
		}
		f.moveDirectly(hasDonor, func(i int) int {
			receiver := f.receiver(i, to[i])
			if receiver != unassigned {
				load[donor]--
			}
			return receiver
		})
	}

	for _, to := range [][][]int{inSync, f.allowed} {
		for _, above := range []int{1, 0} { // rounding lets some nodes keep one extra replica
			for _, isDonor := range p.donorOrder() {
				move(above, isDonor, to)
			}
		}
	}
}

// zoneClaims returns each node's weight and replica limit, indexed by zone and by the node's index in that zone. Each
// limit is capped at twice the share that the node would have without zones.
func (p *planner) zoneClaims() [][]claim {
	level := waterFill(len(p.table)*p.replicas[0], p.claims[1:])
	claims := make([][]claim, len(p.zones))
	for z := 1; z < len(p.zones); z++ {
		claims[z] = make([]claim, 1)
		for _, n := range p.zones[z].members[1:] {
			c := p.claims[n]
			_, once := level.share(c, 1)
			twice, _ := level.share(c, 2)
			c.limit = max(once, twice)
			claims[z] = append(claims[z], c)
		}
	}
	return claims
}

// quotas returns how many replicas each zone will have.
//
// The quotas grow in steps. In each step, the nodes with the highest weight get one more replica, and the others a
// proportional fraction, with two exceptions:
//
//   - A zone gets another replica per partition only when every other zone has caught up with it or is full.
//   - A node at its limit gets nothing. A zone is full if all its nodes are at their limits.
//
// The remainder, which is too small for a whole step, goes first to the zones that currently hold those replicas.
func (p *planner) quotas(claims [][]claim) []int {
	partitions := len(p.table)
	total := len(p.table) * p.replicas[0]
	heaviest := slices.MaxFunc(p.claims, func(a, b claim) int { return a.weight - b.weight }).weight
	levels := 1 // steps until all nodes are at their limits
	full := make([]int, len(p.zones))
	for z := 1; z < len(p.zones); z++ {
		for _, c := range claims[z][1:] {
			levels = max(levels, (c.limit*heaviest+c.weight-1)/c.weight)
			full[z] += c.limit
		}
	}

	quota := func(z, step int) int {
		each := step / levels
		level := int64(step % levels)
		parts := int64(0)
		for _, c := range claims[z] {
			parts += min(level*int64(c.weight), int64(c.limit*heaviest))
		}
		return min(max(int(parts/int64(heaviest)), each*partitions), (each+1)*partitions, full[z])
	}
	remaining := func(step int) int {
		remaining := total
		for z := range p.zones {
			remaining -= quota(z, step)
		}
		return remaining
	}

	step := sort.Search(p.replicas[0]*levels, func(step int) bool { return remaining(step+1) < 0 })

	current := make([]int, len(p.zones))
	all := make([]int, len(p.zones))
	for _, nodes := range p.target {
		for _, n := range nodes {
			current[p.zone[n]]++
		}
	}

	quotas := make([]int, len(p.zones))
	for z := range quotas {
		quotas[z] = quota(z, step)
		all[z] = quota(z, step+1)
	}

	rest := remaining(step)
	for _, limit := range [][]int{current, all} {
		for z := range quotas {
			more := max(0, min(rest, limit[z]-quotas[z], all[z]-quotas[z]))
			quotas[z] += more
			rest -= more
		}
	}
	return quotas
}

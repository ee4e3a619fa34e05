package partition

import "slices"

// HasZones reports whether zones count for copies and voters. They do as soon as every peer that stays has
// one.
func (m *Map) HasZones() bool {
	staying := 0
	for _, p := range m.Peers {
		if p.State == Leaving {
			continue
		}
		if p.Zone == "" {
			return false
		}
		staying++
	}
	return staying > 0
}

// zones returns the zone of each peer. It is empty if zones do not count.
func (m *Map) zones() map[NodeID]string {
	zones := make(map[NodeID]string)
	if m.HasZones() {
		for _, p := range m.Peers {
			zones[p.ID] = p.Zone
		}
	}
	return zones
}

// zonesOf returns the different zones of those nodes that have one.
func zonesOf(nodes []NodeID, zones map[NodeID]string) []string {
	var in []string
	for _, id := range nodes {
		if zone, known := zones[id]; known && !slices.Contains(in, zone) {
			in = append(in, zone)
		}
	}
	return in
}

// UnservedWithout returns, by zone, how many partitions no node could serve if all nodes of that zone failed
// at once. It has no entry for a zone that can fail without this, and is empty if zones do not count.
func (m *Map) UnservedWithout() map[string]int {
	zones, unserved := m.zones(), make(map[string]int)
	for _, p := range m.Peers {
		if m.IsSilent(p.ID) {
			delete(zones, p.ID)
		}
	}
	for i := range m.Table {
		if in := zonesOf(m.Table[i].InSync, zones); len(in) == 1 {
			unserved[in[0]]++
		}
	}
	delete(unserved, "") // only a peer that leaves can be without a zone
	return unserved
}

// LackingZones returns how many partitions have targets in fewer zones than possible. The plan does this if a
// zone has too few nodes for its copies. It returns 0 if zones do not count.
func (m *Map) LackingZones() int {
	zones, lacking := m.zones(), 0
	all := len(zonesOf(eligible(m.Peers), zones))
	for i := range m.Table {
		if target := m.Table[i].Target; len(zonesOf(target, zones)) < min(len(target), all) {
			lacking++
		}
	}
	return lacking
}

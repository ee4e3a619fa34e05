package partition

import "slices"

// HasZones reports whether replicas and voters are placed by zone, which requires a zone on every peer that is not
// leaving.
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

// zones returns the zone of each peer. It is empty unless HasZones.
func (m *Map) zones() map[NodeID]string {
	zones := make(map[NodeID]string)
	if m.HasZones() {
		for _, p := range m.Peers {
			zones[p.ID] = p.Zone
		}
	}
	return zones
}

// zonesOf returns the distinct zones of the nodes, skipping nodes that are not in zones.
func zonesOf(nodes []NodeID, zones map[NodeID]string) []string {
	var in []string
	for _, id := range nodes {
		if zone, known := zones[id]; known && !slices.Contains(in, zone) {
			in = append(in, zone)
		}
	}
	return in
}

// UnservedWithout returns, by zone, how many partitions would be unserved if that whole zone failed. Zones that can
// fail safely have no entry. It is empty unless HasZones.
func (m *Map) UnservedWithout() map[string]int {
	zones := m.zones()
	unserved := make(map[string]int)
	for _, p := range m.Peers {
		if m.IsDown(p.ID) {
			delete(zones, p.ID)
		}
	}

	for i := range m.Rows {
		if in := zonesOf(m.Rows[i].InSync, zones); len(in) == 1 {
			unserved[in[0]]++
		}
	}
	delete(unserved, "") // only a leaving peer can lack a zone
	return unserved
}

// LackingZones returns how many targets span fewer zones than they could, which happens if a zone has too few nodes
// for its share. It is 0 unless HasZones.
func (m *Map) LackingZones() int {
	zones := m.zones()
	lacking := 0
	all := len(zonesOf(eligible(m.Peers), zones))
	for i := range m.Rows {
		if target := m.Rows[i].Target; len(zonesOf(target, zones)) < min(len(target), all) {
			lacking++
		}
	}
	return lacking
}

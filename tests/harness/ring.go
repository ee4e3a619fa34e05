package harness

import (
	"fmt"
	"net/url"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Ring is the cluster's map, as GET /dht/ring prints it.
type Ring struct {
	Cluster  string
	Version  uint64
	Settings struct{ Partitions, Replicas int }
	Peers    []RingPeer
	Table    []RingRow // indexed by partition
}

// RingPeer is a peer in the map.
type RingPeer struct {
	ID, Name, Address, State string
	Importing                bool
}

// RingRow is one partition in the map. Copies are node ids.
type RingRow struct {
	Primary string
	InSync  []string `json:"in_sync"`
	Target  []string // preferred primary first
}

// Ring returns the node's map.
func (c *Client) Ring() (*Ring, error) {
	r := new(Ring)
	if err := c.JSON("/dht/ring", r); err != nil {
		return nil, err
	}
	if len(r.Table) == 0 || len(r.Table) != r.Settings.Partitions {
		return nil, fmt.Errorf("GET /dht/ring: %d rows for %d partitions", len(r.Table), r.Settings.Partitions)
	}
	return r, nil
}

// Placement is where the copies of one key are, as GET /dht/ring?key=K prints it.
type Placement struct {
	Primary RingPeer
	InSync  []RingPeer `json:"in_sync"`
}

// Placement returns where the copies of a key are, by the node's map.
func (c *Client) Placement(key string) (*Placement, error) {
	p := new(Placement)
	return p, c.JSON("/dht/ring?key="+url.QueryEscape(key), p)
}

// InSyncOn reports whether the node of that name has a copy in sync.
func (p *Placement) InSyncOn(name string) bool {
	return slices.ContainsFunc(p.InSync, func(peer RingPeer) bool { return peer.Name == name })
}

// Unsettled says what in the map is not as it should be. It returns nil if every in-sync set is its target,
// every primary is the preferred one, and no peer is joining or leaving.
func (r *Ring) Unsettled() error {
	for _, p := range r.Peers {
		if p.Importing || p.State == "leaving" {
			return fmt.Errorf("ring version %d: peer %s: importing %t, %s", r.Version, p.Name, p.Importing, p.State)
		}
	}
	for p, row := range r.Table {
		held, wanted := slices.Sorted(slices.Values(row.InSync)), slices.Sorted(slices.Values(row.Target))
		if !slices.Equal(held, wanted) || row.Primary != row.Target[0] {
			return fmt.Errorf("ring version %d: partition %d: primary %s, in sync %v, target %v",
				r.Version, p, row.Primary, row.InSync, row.Target)
		}
	}
	return nil
}

// Names returns the names of the peers, by id.
func (r *Ring) Names() map[string]string {
	names := make(map[string]string)
	for _, p := range r.Peers {
		names[p.ID] = p.Name
	}
	return names
}

// Primaries returns for how many partitions each peer is primary, by name.
func (r *Ring) Primaries() map[string]int {
	return r.count(func(row RingRow) []string { return []string{row.Primary} })
}

// Replicas returns how many copies each peer has in sync, by name.
func (r *Ring) Replicas() map[string]int {
	return r.count(func(row RingRow) []string { return row.InSync })
}

func (r *Ring) count(of func(RingRow) []string) map[string]int {
	names, counts := r.Names(), make(map[string]int)
	for _, name := range names {
		counts[name] = 0
	}
	for _, row := range r.Table {
		for _, id := range of(row) {
			counts[names[id]]++
		}
	}
	return counts
}

// KeyOfEachPartition returns a key of each of so many partitions.
func KeyOfEachPartition(partitions int) []string {
	keys := make([]string, partitions)
	for n, missing := 0, partitions; missing > 0; n++ {
		key := fmt.Sprintf("probe-%05d", n)
		if p := PartitionOf(key, partitions); keys[p] == "" {
			keys[p] = key
			missing--
		}
	}
	return keys
}

// PartitionOf returns the partition of a key, out of so many.
func PartitionOf(key string, partitions int) int {
	return int(xxhash.Sum64String(key) % uint64(partitions))
}

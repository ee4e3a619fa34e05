package harness

import (
	"fmt"
	"net/url"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Ring is the partition map, as GET /dht/ring returns it.
type Ring struct {
	Cluster  string
	Version  uint64
	Settings struct{ Partitions, Replicas int }
	Peers    []RingPeer
	Table    []RingRow // indexed by partition
}

type RingPeer struct {
	ID, Name, Address, State string
	Importing                bool
}

// RingRow is one partition in the map. Its replicas are given by node id.
type RingRow struct {
	Primary string
	InSync  []string `json:"in_sync"`
	Target  []string // preferred primary first
	Former  []string // out of sync, but not deleted
}

// Ring returns the node's partition map.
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

// Placement lists the replicas of one key, as GET /dht/ring?key=K returns them.
type Placement struct {
	Primary RingPeer
	InSync  []RingPeer `json:"in_sync"`
}

// Placement returns the replicas of a key according to the node's map.
func (c *Client) Placement(key string) (*Placement, error) {
	p := new(Placement)
	return p, c.JSON("/dht/ring?key="+url.QueryEscape(key), p)
}

// InSyncOn reports whether the named node is in the in-sync set.
func (p *Placement) InSyncOn(name string) bool {
	return slices.ContainsFunc(p.InSync, func(peer RingPeer) bool { return peer.Name == name })
}

// Unsettled returns nil if the map is settled: every in-sync set is at its target, every primary is the preferred
// one, and no peer is joining or leaving. Otherwise it returns the first deviation.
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

// Primaries returns the number of partitions that each peer is primary for, by name.
func (r *Ring) Primaries() map[string]int {
	return r.count(func(row RingRow) []string { return []string{row.Primary} })
}

// Replicas returns the number of in-sync replicas on each peer, by name.
func (r *Ring) Replicas() map[string]int {
	return r.count(func(row RingRow) []string { return row.InSync })
}

// OnlyCopies returns the number of partitions that no other peer stores, not even out of sync, by name.
func (r *Ring) OnlyCopies() map[string]int {
	return r.count(func(row RingRow) []string {
		if holders := slices.Concat(row.InSync, row.Former); len(holders) == 1 {
			return holders
		}
		return nil
	})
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

// KeyOfEachPartition returns one key per partition, indexed by partition.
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

// PartitionOf returns the partition of a key. It must match the server's hash.
func PartitionOf(key string, partitions int) int {
	return int(xxhash.Sum64String(key) % uint64(partitions))
}

package client

import (
	"context"
	"net/url"
	"slices"
)

const ringPath = "/dht/ring"

// Ring is the partition map: the peers, and which of them hold each partition.
type Ring struct {
	Cluster  string `json:"cluster"`
	Version  uint64 `json:"version"` // the ring version, which rises with each change of the map
	Settings struct {
		Name       string `json:"name"` // the cluster's name; often empty
		Partitions int    `json:"partitions"`
		Replicas   int    `json:"replicas"` // the replication factor
		Hash       string `json:"hash"`
	} `json:"settings"`
	Peers []Peer `json:"peers"`
	Table []Row  `json:"table"` // indexed by partition
}

// Peer is a node in the partition map.
type Peer struct {
	ID        string `json:"id"`
	Name      string `json:"name"`
	Address   string `json:"address"`
	Zone      string `json:"zone,omitempty"`
	State     string `json:"state"`  // active, down, replaced or leaving
	Silent    bool   `json:"silent"` // the peer is leaving, and is also down
	Importing bool   `json:"importing"`
}

// Away reports whether the peer currently serves nothing.
func (p *Peer) Away() bool { return p.State == "down" || p.State == "replaced" || p.Silent }

// Row is the placement of one partition. Primary, InSync and Target hold Peer.IDs.
type Row struct {
	Epoch   uint64   `json:"epoch"`
	Term    uint64   `json:"term"`
	Primary string   `json:"primary"`
	InSync  []string `json:"in_sync"`
	Target  []string `json:"target"` // where the replicas should be; the preferred primary comes first
	// ResetAt and RolledBackAt are the ring versions at which an operator last gave up the partition's data, so that it
	// restarted empty, or from a stale replica. They are 0 if that has never happened.
	ResetAt      uint64 `json:"reset_at,omitempty"`
	RolledBackAt uint64 `json:"rolled_back_at,omitempty"`
}

// Settled reports whether the in-sync set equals the target, and the preferred primary is the primary.
func (r *Row) Settled() bool {
	return len(r.Target) > 0 && r.Primary == r.Target[0] && len(r.InSync) == len(r.Target) &&
		!slices.ContainsFunc(r.Target, func(id string) bool { return !slices.Contains(r.InSync, id) })
}

// Ring returns the node's current partition map.
func (c *Client) Ring(ctx context.Context) (*Ring, error) {
	return readJSON[*Ring](ctx, c.session(), call{path: ringPath})
}

// Place is the placement of one key.
type Place struct {
	Version   uint64 `json:"version"` // the ring version
	Partition int    `json:"partition"`
	Epoch     uint64 `json:"epoch"`
	Term      uint64 `json:"term"`
	Primary   Peer   `json:"primary"`
	InSync    []Peer `json:"in_sync"`
	Target    []Peer `json:"target"` // where the replicas should be; the preferred primary comes first
}

// Place returns where key is stored, or would be if it existed.
func (c *Client) Place(ctx context.Context, key string) (*Place, error) {
	return readJSON[*Place](ctx, c.session(), call{path: ringPath, query: url.Values{"key": {key}}.Encode()})
}

package client

import (
	"context"
	"net/url"
	"slices"
)

// Ring is the map that a node uses. It has the peers, and which of them have which partition.
type Ring struct {
	Cluster  string `json:"cluster"`
	Version  uint64 `json:"version"` // counts the changes of the map
	Settings struct {
		Name       string `json:"name"` // of the cluster; often none
		Partitions int    `json:"partitions"`
		Replicas   int    `json:"replicas"` // wanted number of copies of each partition
		Hash       string `json:"hash"`
	} `json:"settings"`
	Peers []Peer `json:"peers"`
	Table []Row  `json:"table"` // indexed by partition
}

// Peer is a node in the map.
type Peer struct {
	ID        string `json:"id"`
	Name      string `json:"name"`
	Address   string `json:"address"`
	Zone      string `json:"zone,omitempty"`
	State     string `json:"state"`  // active, down, replaced or leaving
	Silent    bool   `json:"silent"` // the peer is leaving, and the others get no messages from it
	Importing bool   `json:"importing"`
}

// Away reports whether the peer serves nothing at present.
func (p *Peer) Away() bool { return p.State == "down" || p.State == "replaced" || p.Silent }

// Row is one partition in the table; copies are ids of peers.
type Row struct {
	Epoch   uint64   `json:"epoch"`
	Term    uint64   `json:"term"`
	Primary string   `json:"primary"`
	InSync  []string `json:"in_sync"`
	Target  []string `json:"target"` // preferred primary first
}

// Settled reports whether all copies are at their target, and the preferred primary is the primary.
func (r *Row) Settled() bool {
	return len(r.Target) > 0 && r.Primary == r.Target[0] && len(r.InSync) == len(r.Target) &&
		!slices.ContainsFunc(r.Target, func(id string) bool { return !slices.Contains(r.InSync, id) })
}

// Ring returns the map that the node uses.
func (c *Client) Ring(ctx context.Context) (*Ring, error) {
	return readJSON[*Ring](ctx, c, "/dht/ring", "")
}

// Place says where one key is stored.
type Place struct {
	Version   uint64 `json:"version"` // of the map
	Partition int    `json:"partition"`
	Epoch     uint64 `json:"epoch"`
	Term      uint64 `json:"term"`
	Primary   Peer   `json:"primary"`
	InSync    []Peer `json:"in_sync"`
	Target    []Peer `json:"target"` // preferred primary first
}

// Place returns where key is stored, or would be.
func (c *Client) Place(ctx context.Context, key string) (*Place, error) {
	return readJSON[*Place](ctx, c, "/dht/ring", url.Values{"key": {key}}.Encode())
}

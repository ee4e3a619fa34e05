package client

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
)

// routes lead a request to the primary of its key. Another node would have to ask the primary, and a GET
// would cost the nodes half as much again.
//
// The addresses of the nodes are in the map of the cluster. A Client reads this map only after some requests,
// so programs that send a few are not slowed down. Each answer names the node that was the primary, so the
// routes stay true when a partition moves. If a node does not answer, requests for its keys go through the
// nodes that New got.
type routes struct {
	known       atomic.Pointer[knownNodes] // nil: none so far
	forwarded   atomic.Int32               // answers by nodes to which no route leads
	mu          sync.Mutex                 // held while the map is read
	lastRefresh time.Time                  // when it was read
}

// knownNodes are the nodes that the Client can reach by itself.
type knownNodes struct {
	byName    map[string]*knownNode
	primaries []atomic.Pointer[knownNode] // by partition; nil: go through another node
}

type knownNode struct {
	*Client
	unreachable atomic.Bool // it has failed, and is left out until the map is read again
}

const (
	// refreshThreshold is how many answers come through another node before the map is read.
	refreshThreshold = 100
	// slowPrimaryTimeout is how long a primary may take for an answer. Then requests go through other nodes, which
	// know whether there is another primary.
	slowPrimaryTimeout = 2 * time.Second
	// minRefreshInterval is how long a node that does not answer is left out at least.
	minRefreshInterval = time.Minute
)

// primaryOf returns the primary of a key, or nil if no route leads there.
func (r *routes) primaryOf(key string) *knownNode {
	nodes := r.known.Load()
	if key == "" || nodes == nil {
		return nil
	}
	node := nodes.primaries[partition.Of([]byte(key), len(nodes.primaries))].Load()
	if node == nil || node.unreachable.Load() {
		return nil
	}
	return node
}

// learn takes the primary from an answer about a key. It reports whether it is time to read the map.
func (r *routes) learn(h http.Header) (refresh bool) {
	name, rest, _ := strings.Cut(h.Get("DHT-Served-By"), "; partition=")
	number, _, isServed := strings.Cut(rest, ";")
	if !isServed {
		return false
	}
	if nodes := r.known.Load(); nodes != nil {
		p, err := strconv.ParseUint(number, 10, 31)
		node := nodes.byName[name]
		if err == nil && int(p) < len(nodes.primaries) && node != nil && !node.unreachable.Load() {
			if slot := &nodes.primaries[p]; slot.Load() != node {
				slot.Store(node)
			}
			return false
		}
	}
	return r.forwarded.Add(1) == refreshThreshold
}

// refreshRoutes reads the addresses of the nodes, and keeps those that answer and are in the same cluster. A node
// gets the Client's token only as At allows.
func (c *Client) refreshRoutes() {
	r := &c.routes
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.forwarded.Store(0)
	if time.Since(r.lastRefresh) < minRefreshInterval {
		return
	}
	r.lastRefresh = time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), retryTimeout)
	defer cancel()
	ring, err := c.currentNode().Ring(ctx)
	if cluster := c.cluster.Load(); err != nil || cluster == nil || ring.Cluster != *cluster || len(ring.Table) == 0 {
		return // for example, the token may have no right to the map
	}
	nodes := &knownNodes{make(map[string]*knownNode), make([]atomic.Pointer[knownNode], len(ring.Table))}
	byID := make(map[string]*knownNode)
	for _, peer := range ring.Peers {
		client := c.At(peer.Address)
		if client == nil || peer.Away() {
			continue
		}
		if cluster, err := client.probeReady(ctx); err == nil && cluster == ring.Cluster {
			client.clusterID = cluster
			byID[peer.ID] = &knownNode{Client: client}
			nodes.byName[peer.Name] = byID[peer.ID]
		}
	}
	for p, row := range ring.Table {
		nodes.primaries[p].Store(byID[row.Primary])
	}
	if c.targetCluster() == ring.Cluster { // otherwise all nodes have gone to another one meanwhile
		r.known.Store(nodes)
	}
}

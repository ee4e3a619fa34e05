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

// routes lets a Client send a request straight to the primary of its key. Any other node has to forward it, which
// makes a GET about 50 % more expensive for the cluster.
//
// The addresses come from the ring. A Client reads it only after refreshThreshold requests, so that short-lived
// programs do not pay for it. Each response names the primary that served it, which keeps the routes current as
// partitions move. If a primary is unreachable, requests for its keys go through the seeds.
type routes struct {
	known       atomic.Pointer[knownNodes] // nil until the ring has been read
	forwarded   atomic.Int32               // responses from primaries to which there is no route
	mu          sync.Mutex                 // held during a refresh
	lastRefresh time.Time                  // guarded by mu
}

// knownNodes are the nodes that the Client can reach directly.
type knownNodes struct {
	byName    map[string]*knownNode
	primaries []atomic.Pointer[knownNode] // by partition; nil if there is no route
}

type knownNode struct {
	*Client
	unreachable atomic.Bool // not used until the next refresh
}

const (
	// refreshThreshold is how many forwarded requests trigger a refresh.
	refreshThreshold = 100
	// slowPrimaryTimeout is how long a primary may take before later requests go through other nodes, which
	// will know of a failover.
	slowPrimaryTimeout = 2 * time.Second
	// minRefreshInterval limits how often the ring is read, and so how often an unreachable node is tried again.
	minRefreshInterval = time.Minute
)

// primaryOf returns the primary of a key, or nil if there is no route to it.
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

// learn updates a route from the DHT-Served-By header of a response. It reports whether a refresh is due.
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

// refreshRoutes reads the ring, and keeps the nodes that are ready and in the same cluster. A node gets the
// Client's token only if At allows it.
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
		return // for example, the token may have no permission to read the ring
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
	if c.targetCluster() == ring.Cluster { // otherwise the seeds have moved to another cluster meanwhile
		r.known.Store(nodes)
	}
}

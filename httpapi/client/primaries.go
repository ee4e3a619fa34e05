package client

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
)

const (
	// streamsPerPrimary is how many requests Backup and Restore keep open at a primary, so that it stays busy
	// while one of them waits for the disk or the client.
	streamsPerPrimary = 2
	// maxStreams limits their total, and with it the memory and the temporary files.
	maxStreams = 16
)

// primaries are the primaries of a cluster at the start of a backup or restore. They are not kept up to date: any
// node serves any partition, so a change only costs a hop.
type primaries struct {
	cluster     string
	primaries   []*primary
	byPartition []*primary
	nodes       *rotation
}

// primary is a node and the partitions that it is the primary of.
type primary struct {
	address    string // empty if the Client cannot reach it and has to go through another node
	partitions []int
}

// findPrimaries reads the ring and probes which primaries the Client can reach. From behind a proxy or NAT, it may
// reach none.
func (c *Client) findPrimaries(ctx context.Context) (*primaries, error) {
	nodes := c.newRotation()
	ring, err := nodes.discover(ctx)
	if err != nil {
		return nil, err
	}
	if n := ring.Settings.Partitions; n < 1 || n > partition.MaxPartitions {
		return nil, &Error{Request: "GET /dht/ring", Err: errNoNode}
	}
	nodes.Waits = throttle(c.Waits)
	ps := &primaries{cluster: ring.Cluster, nodes: nodes}
	byID := make(map[string]*primary)
	for p := range ring.Settings.Partitions {
		var id string
		if p < len(ring.Table) {
			id = ring.Table[p].Primary
		}
		if byID[id] == nil {
			byID[id] = new(primary)
			ps.primaries = append(ps.primaries, byID[id])
		}
		byID[id].partitions = append(byID[id].partitions, p)
		ps.byPartition = append(ps.byPartition, byID[id])
	}
	var probes sync.WaitGroup
	for _, peer := range ring.Peers {
		if node, to := c.At(peer.Address), byID[peer.ID]; node != nil && to != nil && !peer.Away() {
			delete(byID, peer.ID)
			probes.Go(func() {
				if node.isUsable(ctx, ring.Cluster) {
					to.address = peer.Address
				}
			})
		}
	}
	probes.Wait()
	return ps, nil
}

// isUsable reports whether the node is ready, is in that cluster, and accepts this Client's credentials. It will
// not if the Client relies on a proxy to add its token.
func (c *Client) isUsable(ctx context.Context, cluster string) bool {
	if id, err := c.probeReady(ctx); err != nil || id != cluster {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _, err := c.fetch(ctx, call{method: http.MethodGet, path: "/dht/peers"})
	return err == nil
}

// startingAt returns a rotation, for use by one goroutine, that starts at a primary.
func (ps *primaries) startingAt(first *primary) *rotation {
	n := ps.nodes.newRotation()
	n.addresses, n.addressesFresh, n.skippedInsecure = ps.nodes.addresses, true, ps.nodes.skippedInsecure
	n.cluster.Store(ps.nodes.cluster.Load())
	n.current.Store(ps.nodes.current.Load())
	if i := slices.Index(n.addresses, first.address); i >= 0 {
		n.current.Store(uint32(i))
	}
	return n
}

// throttle wraps a Client.Waits for use by several goroutines. They are mostly held up for the same reason, so it
// passes on at most one call per idleTimeout.
func throttle(waits func(error)) func(error) {
	if waits == nil {
		return nil
	}
	var mu sync.Mutex
	var last time.Time
	return func(err error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(last) >= idleTimeout {
			last = time.Now()
			waits(err)
		}
	}
}

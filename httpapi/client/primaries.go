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
	// streamsPerPrimary is how many requests Backup and Restore keep open at a primary, so that it has work
	// while one of them waits for the disk or the client.
	streamsPerPrimary = 2
	// maxStreams limits them in all, and with them the memory and the temporary files.
	maxStreams = 16
)

// primaries are the primaries of a cluster when a backup or restore begins. Any node serves any partition, so
// it only costs a hop if they change.
type primaries struct {
	cluster   string
	primaries []*primary
	of        []*primary // by partition
	nodes     *nodesInTurn
}

// primary is a node with the partitions that it is primary of.
type primary struct {
	address    string // "": the Client cannot reach it, and goes through another node
	partitions []int
}

// findPrimaries reads the ring, and finds out which primaries the Client can reach. From behind a proxy or NAT
// it may reach none.
func (c *Client) findPrimaries(ctx context.Context) (*primaries, error) {
	nodes := c.nodesInTurn()
	ring, err := nodes.begin(ctx)
	if err != nil {
		return nil, err
	}
	if n := ring.Settings.Partitions; n < 1 || n > partition.MaxPartitions {
		return nil, &Error{Request: "GET /dht/ring", Err: errNoNode}
	}
	nodes.Waits = oneAtATime(c.Waits)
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
		ps.of = append(ps.of, byID[id])
	}
	var probes sync.WaitGroup
	for _, peer := range ring.Peers {
		if node, to := c.At(peer.Address), byID[peer.ID]; node != nil && to != nil && !peer.Away() {
			delete(byID, peer.ID)
			probes.Go(func() {
				if node.servesIn(ctx, ring.Cluster) {
					to.address = peer.Address
				}
			})
		}
	}
	probes.Wait()
	return ps, nil
}

// servesIn reports whether the node is ready in a cluster, and accepts this Client. It does not if the Client
// relies on a proxy to add its token.
func (c *Client) servesIn(ctx context.Context, cluster string) bool {
	if its, err := c.readyIn(ctx); err != nil || its != cluster {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, _, err := c.fetch(ctx, call{method: http.MethodGet, path: "/dht/peers"})
	return err == nil
}

// startingAt returns a nodesInTurn for one goroutine, which begins at a primary.
func (ps *primaries) startingAt(first *primary) *nodesInTurn {
	n := ps.nodes.nodesInTurn()
	n.addresses, n.known, n.leftOut = ps.nodes.addresses, true, ps.nodes.leftOut
	n.cluster.Store(ps.nodes.cluster.Load())
	n.turn.Store(ps.nodes.turn.Load())
	if i := slices.Index(n.addresses, first.address); i >= 0 {
		n.turn.Store(uint32(i))
	}
	return n
}

// oneAtATime returns a Client.Waits for several goroutines. They mostly wait for the same reason, so it passes
// on only the first call within answerSilence.
func oneAtATime(waits func(error)) func(error) {
	if waits == nil {
		return nil
	}
	var mu sync.Mutex
	var last time.Time
	return func(err error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(last) >= answerSilence {
			last = time.Now()
			waits(err)
		}
	}
}

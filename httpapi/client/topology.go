package client

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/errcode"
)

// topology is all that a Client knows of its cluster. The requests of a Client share one, and each long-running
// operation has its own (Client.fork).
//
// Requests name their cluster. A node that has left that cluster responds with 421 and does nothing. Otherwise it would
// execute the request on its own, and the cluster would never know.
type topology struct {
	addresses []string               // through which requests rotate; never empty, and only a fork changes them
	turn      atomic.Uint32          // selects the current address, and rises when its node fails
	cluster   atomic.Pointer[string] // the cluster ID; nil until it is known
	layout    atomic.Pointer[layout] // nil until a request has needed the ring

	health   atomic.Pointer[[]*nodeHealth] // of each address; nil in a Client that never has a second one
	parent   *topology                     // of the Client that a fork was made from
	calls    atomic.Uint64                 // that have gone to the current address, and not straight to a primary
	leftSick atomic.Pointer[time.Time]     // when a request last moved on from a sick node

	reading chan struct{} // held while a write reads the ring; a mutex that it can give up on

	forwarded   atomic.Int32 // responses from primaries to which there is no route
	lastRefresh time.Time    // of the routes; only the goroutine that forwarded has started uses it
}

func newTopology(addresses []string) *topology {
	return &topology{addresses: addresses, reading: make(chan struct{}, 1)}
}

func (t *topology) indexAt(turn uint32) int { return int(turn % uint32(len(t.addresses))) }

func (t *topology) addressAt(turn uint32) string { return t.addresses[t.indexAt(turn)] }

// nodes returns the health of each address, or nil if it is not tracked.
func (t *topology) nodes() []*nodeHealth {
	if nodes := t.health.Load(); nodes != nil {
		return *nodes
	}
	return nil
}

// trackHealth must follow each change of the addresses.
func (c *Client) trackHealth() {
	var nodes []*nodeHealth
	for _, address := range c.topology.addresses {
		nodes = append(nodes, c.prober.healthOf(c.At(address)))
	}
	c.topology.health.Store(&nodes)
}

// searchOrder returns a turn for each address, from the current one on. Nodes that do not respond come last.
func (t *topology) searchOrder() []uint32 {
	first := t.turn.Load() // only once: other requests move it, and no node may be skipped
	nodes := t.nodes()

	var responsive, others []uint32
	for i := range uint32(len(t.addresses)) {
		turn := first + i
		if len(nodes) < 2 || nodes[t.indexAt(turn)].state() < nodeSuspect {
			responsive = append(responsive, turn)
		} else {
			others = append(others, turn)
		}
	}
	return append(responsive, others...)
}

// turnTo makes address the current one, if it is known.
func (t *topology) turnTo(address string) {
	i := slices.Index(t.addresses, address)
	if i >= 0 {
		t.turn.Store(uint32(i))
	}
}

// anyCluster is sent in DHT-Cluster while the cluster is unknown. The response then carries its ID.
const anyCluster = "*"

// errWrongCluster means that none of a Client's nodes is in its cluster any more.
var errWrongCluster = errors.New("no given node is in the cluster of your earlier requests: give other addresses")

func wrongClusterError(request string) error {
	return &Error{Request: request, Code: errcode.WrongCluster, Err: errWrongCluster}
}

func (c *Client) failsOver() bool { return len(c.topology.addresses) > 1 }

// nodeAt returns a Client for the node whose turn it is. Its requests name the cluster.
func (c *Client) nodeAt(turn uint32) *Client {
	node := c.At(c.topology.addressAt(turn))
	node.clusterID = c.targetCluster()
	if nodes := c.topology.nodes(); nodes != nil {
		node.health = nodes[c.topology.indexAt(turn)]
		node.fallback = c.topology
	}
	return node
}

func (c *Client) currentNode() *Client { return c.nodeAt(c.topology.turn.Load()) }

// targetCluster returns the ID of the cluster that requests are for, or anyCluster.
func (c *Client) targetCluster() string {
	found := c.topology.cluster.Load()
	if c.clusterID == "" && found != nil {
		return *found
	}
	return cmp.Or(c.clusterID, anyCluster)
}

// knowsCluster reports whether requests can be sent without findCluster. A single node is the user's explicit choice.
func (c *Client) knowsCluster() bool {
	return c.clusterID != "" || c.topology.cluster.Load() != nil || !c.failsOver()
}

// pinnedTo returns a Client that is bound to a cluster, even if its nodes move to another one.
func (c *Client) pinnedTo(cluster string) *Client {
	pinned := *c
	pinned.clusterID = cluster
	return &pinned
}

// pinCluster is pinnedTo for the current cluster.
func (c *Client) pinCluster(ctx context.Context) (*Client, error) {
	if !c.failsOver() {
		id, err := c.probeReady(ctx)
		if id == "" {
			return nil, err
		}
		return c.pinnedTo(id), nil
	}

	if !c.knowsCluster() {
		if err := c.findCluster(ctx); err != nil {
			return nil, err
		}
	}
	return c.pinnedTo(c.targetCluster()), nil
}

// findCluster probes the nodes for their cluster. At first the Client adopts the cluster of the first ready node,
// since a node that has left is not ready. Once it knows a cluster, it switches only if all nodes name the same one.
// If no node is ready, the current one becomes the next that has not left, for a read to try.
func (c *Client) findCluster(ctx context.Context) (err error) {
	t := c.topology
	known := t.cluster.Load()

	var ids []string
	var members []uint32 // the nodes that do not say that they have left
	for _, turn := range t.searchOrder() {
		var id string
		id, err = c.nodeAt(turn).probeInTurn(ctx)
		if known == nil && err == nil {
			t.turn.Store(turn)
			t.cluster.CompareAndSwap(nil, &id) // unless another request has found one meanwhile
			t.followParent(id)
			return nil
		}
		ids = append(ids, id)
		if !hasCode(err, errcode.LeftCluster) {
			members = append(members, turn)
		}
	}
	if known == nil && len(members) > 0 {
		t.turn.Store(members[0])
	}

	slices.Sort(ids)
	ids = slices.Compact(ids)
	switch {
	case ids[0] == "": // some node is unreachable
		return err
	case len(ids) == 1:
		t.cluster.CompareAndSwap(known, &ids[0])
		return nil
	case known != nil && !slices.Contains(ids, *known):
		return wrongClusterError("GET /readyz")
	}
	return err
}

// probeReady returns a node's cluster ID, and an error if the node is not ready. The ID is empty if there was no
// response.
func (c *Client) probeReady(ctx context.Context) (cluster string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	_, header, err := c.fetch(ctx, call{method: http.MethodGet, path: "/readyz", statusOnly: true})
	var reqErr *Error
	switch {
	case err == nil:
		return cmp.Or(header.Get("DHT-Cluster"), anyCluster), nil
	case !errors.As(err, &reqErr) || reqErr.Status == 0:
		return "", err
	case reqErr.Status == http.StatusMisdirectedRequest && c.fence.covers(c.address): // it is in another deployment
		return "", err
	case reqErr.Status/100 == 4: // a proxy blocks /readyz
		return anyCluster, nil
	}
	return cmp.Or(reqErr.cluster, anyCluster), err
}

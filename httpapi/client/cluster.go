package client

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/errcode"
)

// cluster is all that a Client knows of its cluster. The calls of a Client share one, and each long-running operation
// has its own (session.fork).
//
// Requests name their cluster. A node that has left that cluster responds with 421 and does nothing. Otherwise it would
// execute the request on its own, and the cluster would never know.
type cluster struct {
	pool     *pool
	home     *node                   // takes the calls about one node, such as Leave
	rotation atomic.Pointer[[]*node] // never empty; balance.go sorts it, and a fork adds members
	turn     atomic.Uint32           // selects the current node, and rises when that fails
	parent   *cluster                // that a fork was made from

	id         atomic.Pointer[string]    // nil until it is known
	layout     atomic.Pointer[layout]    // nil until a call has needed the ring
	reading    chan struct{}             // held while a write reads the ring; a mutex that it can give up on
	keyRefused atomic.Pointer[time.Time] // when the cluster last refused an idempotency key: see fetchTryingKey

	hedges    chan struct{}             // see maxHedgedCalls
	spreadAt  atomic.Pointer[time.Time] // nil unless a spreading is planned or runs
	hasSpread atomic.Bool
	leftSick  atomic.Pointer[time.Time] // when a call last moved on from a sick node

	forwarded   atomic.Int32 // responses from primaries to which there is no route
	lastRefresh time.Time    // of the routes; only the goroutine that forwarded has started uses it
}

func newCluster(nodes ...*node) *cluster {
	c := &cluster{pool: nodes[0].pool, home: nodes[0], reading: make(chan struct{}, 1), hedges: make(chan struct{}, maxHedgedCalls)}
	c.rotation.Store(&nodes)
	return c
}

func (c *cluster) nodes() []*node { return *c.rotation.Load() }

func (c *cluster) nodeAt(turn uint32) *node {
	nodes := c.nodes()
	return nodes[turn%uint32(len(nodes))]
}

func (c *cluster) current() *node { return c.nodeAt(c.turn.Load()) }

// turnTo makes a node the current one, if it is in the rotation.
func (c *cluster) turnTo(n *node) {
	if i := slices.Index(c.nodes(), n); i >= 0 {
		c.turn.Store(uint32(i))
	}
}

// searchOrder returns all nodes, from a turn on. Those that do not respond come last.
func (c *cluster) searchOrder(from uint32) []*node {
	var responsive, others []*node
	for i := range uint32(len(c.nodes())) {
		if n := c.nodeAt(from + i); n.verdict() < nodeSuspect {
			responsive = append(responsive, n)
		} else {
			others = append(others, n)
		}
	}
	return append(responsive, others...)
}

// anyCluster is sent in DHT-Cluster while the cluster is unknown. The response then carries its ID.
const anyCluster = "*"

// errWrongCluster means that none of a Client's nodes is in its cluster any more.
var errWrongCluster = errors.New("no given node is in the cluster of your earlier requests: give other addresses")

func wrongClusterError(request string) error {
	return &Error{Request: request, Code: errcode.WrongCluster, Err: errWrongCluster}
}

// targetCluster returns the ID of the cluster that calls are for, or anyCluster.
func (s session) targetCluster() string {
	found := s.cluster.id.Load()
	if s.clusterID == "" && found != nil {
		return *found
	}
	return cmp.Or(s.clusterID, anyCluster)
}

// knowsCluster reports whether calls can be sent without findCluster. A single node is the user's explicit choice.
func (s session) knowsCluster() bool {
	return s.clusterID != "" || s.cluster.id.Load() != nil || !s.failsOver()
}

// currentCluster returns the ID of the cluster that the nodes are in. If it is empty, the error says why.
func (s session) currentCluster(ctx context.Context) (string, error) {
	if !s.failsOver() {
		return s.probeReady(ctx, lookupTimeout)
	}
	if !s.knowsCluster() {
		if err := s.findCluster(ctx); err != nil {
			return "", err
		}
	}
	return s.targetCluster(), nil
}

// findCluster probes the nodes for their cluster. At first the Client adopts the cluster of the first ready node,
// since a node that has left is not ready. Once it knows a cluster, it switches only if all nodes name the same one.
// If no node is ready, the current one becomes the next that has not left, for a read to try.
func (s session) findCluster(ctx context.Context) (err error) {
	c := s.cluster
	known := c.id.Load()

	var ids []string
	var members []*node // those that do not say that they have left
	for found := range s.probeInOrder(ctx) {
		err = found.err
		if known == nil && err == nil {
			c.turnTo(found.node)
			c.id.CompareAndSwap(nil, &found.id) // unless another call has found one meanwhile
			c.followParent(found.id)
			return nil
		}
		ids = append(ids, found.id)
		if !hasCode(err, errcode.LeftCluster) {
			members = append(members, found.node)
		}
	}
	if known == nil && len(members) > 0 {
		c.turnTo(members[0])
	}

	slices.Sort(ids)
	ids = slices.Compact(ids)
	switch {
	case ids[0] == "": // some node is unreachable
		return err
	case len(ids) == 1:
		c.id.CompareAndSwap(known, &ids[0])
		return nil
	case known != nil && !slices.Contains(ids, *known):
		return wrongClusterError("GET /readyz")
	}
	return err
}

const readyPath = "/readyz"

// readiness is the result of probeReady.
type readiness struct {
	node *node
	id   string
	err  error
}

// probeInOrder yields the readiness of each node. It asks the next one when the last has responded or is late, as Happy
// Eyeballs does (RFC 8305). A late response still counts, unless another node has shown that the network is faster.
func (s session) probeInOrder(ctx context.Context) iter.Seq[readiness] {
	return func(yield func(readiness) bool) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(errAnswered)
		nodes := s.cluster.searchOrder(s.cluster.turn.Load())
		results := make(chan readiness, len(nodes))

		share := timePerNode(patienceOf(ctx, noTimeout), len(nodes))
		hasHeard := false
		for asked, ended := 0, 0; ended < len(nodes); asked++ {
			if asked < len(nodes) {
				go func(n *node) {
					id, err := s.at(n).pinnedTo("").probeReady(ctx, lookupTimeout)
					results <- readiness{n, id, err}
				}(nodes[asked])
			}

			lateAfter := probeAfter
			if asked < len(nodes)-1 {
				lateAfter = min(probeAfter, share)
			}

			select {
			case found := <-results:
				ended++
				hasHeard = hasHeard || found.id != ""
				if !yield(found) {
					return
				}
			case <-time.After(lateAfter):
				if asked < len(nodes) {
					nodes[asked].suspect()
				}
				if hasHeard && asked >= len(nodes)-1 {
					cancel(errIdle)
				}
			}
		}
	}
}

// probeReady returns a node's cluster ID, and an error if the node is not ready. The ID is empty if there was no
// response.
func (s session) probeReady(ctx context.Context, timeout time.Duration) (cluster string, err error) {
	_, header, err := s.fetch(ctx, call{method: http.MethodGet, path: readyPath, statusOnly: true, timeout: timeout})
	var reqErr *Error
	switch {
	case err == nil:
		return cmp.Or(header.Get("DHT-Cluster"), anyCluster), nil
	case !errors.As(err, &reqErr) || reqErr.Status == 0:
		return "", err
	case reqErr.Status == http.StatusMisdirectedRequest && s.cluster.pool.fence.covers(cmp.Or(s.node, s.cluster.home).address): // it is in another deployment
		return "", err
	case reqErr.Status/100 == 4: // a proxy blocks /readyz
		return anyCluster, nil
	}
	return cmp.Or(reqErr.cluster, anyCluster), err
}

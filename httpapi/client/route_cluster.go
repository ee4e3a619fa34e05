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

// cluster holds a Client's knowledge of its cluster. Ordinary calls share one instance. Each long-running operation has
// a private instance, called a fork (see session.fork).
//
// Requests carry the cluster's ID, and a node that has left that cluster rejects them with 421. Otherwise the node
// would execute them on its own data, and the cluster would never see them.
type cluster struct {
	pool     *pool
	home     *node                   // receives node-specific calls, such as Leave
	rotation atomic.Pointer[[]*node] // the nodes in failover order; never empty
	turn     atomic.Uint32           // index of the current node, modulo the rotation's length
	parent   *cluster                // the cluster that this one was forked from, or nil

	hasWorked   atomic.Bool // a call for keys has succeeded, so the addresses are not simply wrong
	isOfOneNode bool        // the Client comes from Client.At, so its caller wants to learn that this node is down

	id        atomic.Pointer[string] // the cluster's ID; nil until known
	layout    atomic.Pointer[layout] // nil until the partition map has been read
	levelGate gate                   // held by readLevel

	hedges         chan struct{}             // semaphore that limits concurrent hedged calls
	rebalanceAt    atomic.Pointer[time.Time] // when to rebalance; nil if no rebalancing is planned or running
	hasRebalanced  atomic.Bool
	leftSlowNodeAt atomic.Pointer[time.Time] // when a call last switched away from a slow node

	forwarded      atomic.Int32  // calls without a direct route since the last refreshRoutes
	nextRefresh    time.Time     // when the routes may be refreshed again; used only by refreshRoutes
	refreshBackoff time.Duration // the wait after the last refresh if that was incomplete, and otherwise 0

	batches batchHistory
	updates updateTurns
}

func newCluster(nodes ...*node) *cluster {
	c := &cluster{pool: nodes[0].pool, home: nodes[0], hedges: make(chan struct{}, maxHedgedCalls)}
	c.rotation.Store(&nodes)
	c.updates.byKey = make(map[string]*keyTurns)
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

// searchOrder returns all nodes in rotation order, starting at position from. Suspect and unresponsive nodes come last.
func (c *cluster) searchOrder(from uint32) []*node {
	var responsive, others []*node
	for i := range uint32(len(c.nodes())) {
		if n := c.nodeAt(from + i); n.health() < nodeSuspect {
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

// knowsCluster reports whether calls can be sent without running findCluster first. That is always true with a single
// address, which the user chose explicitly.
func (s session) knowsCluster() bool {
	return s.clusterID != "" || s.cluster.id.Load() != nil || !s.failsOver()
}

// currentCluster returns the ID of the cluster that the nodes are in. If the ID is empty, the error says why.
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

// findCluster asks the nodes for their cluster ID. If no ID is known yet, it adopts the ID of the first ready node,
// since a node that has left its cluster is not ready. If no node is ready, it makes the first node that has not left
// current, so that reads can still try that node. Once an ID is known, it changes only if all nodes report the same new
// ID.
func (s session) findCluster(ctx context.Context) (err error) {
	c := s.cluster
	known := c.id.Load()

	var ids []string
	var members []*node // nodes that did not report having left
	for found := range s.probeInOrder(ctx, known) {
		err = found.err
		if known == nil && err == nil {
			c.turnTo(found.node)
			c.id.CompareAndSwap(nil, &found.id) // unless another call has found one meanwhile
			c.followParent(found.id)
			return nil
		}
		if isInvalidRequest(err) { // such as an expired certificate, which a node that is down must not hide
			return err
		}
		ids = append(ids, found.id)
		if !hasCode(err, errcode.LeftCluster) {
			members = append(members, found.node)
		}
	}
	if c.id.Load() != known {
		return nil // another call has found the cluster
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

type readiness struct {
	node *node
	id   string
	err  error
}

// probeInOrder yields the readiness of each node. Like Happy Eyeballs (RFC 8305), it probes the next node as soon as
// the previous probe has finished or is late. Once all nodes have been asked, it cancels the late probes if any node
// has responded. Otherwise it keeps waiting, since the whole network may be slow. It also stops waiting for a late
// probe once another call has replaced the known cluster ID.
func (s session) probeInOrder(ctx context.Context, known *string) iter.Seq[readiness] {
	return func(yield func(readiness) bool) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(errAnswered)
		nodes := s.cluster.searchOrder(s.cluster.turn.Load())
		results := make(chan readiness, len(nodes))

		share := timePerNode(effectiveTimeout(ctx, noTimeout), len(nodes))
		anyResponded := false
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
				anyResponded = anyResponded || found.id != ""
				if !yield(found) {
					return
				}
			case <-time.After(lateAfter):
				if s.cluster.id.Load() != known {
					return
				}
				if asked < len(nodes) {
					nodes[asked].suspect()
				}
				if anyResponded && asked >= len(nodes)-1 {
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
	case reqErr.Status == http.StatusMisdirectedRequest && s.cluster.pool.fence.covers(cmp.Or(s.node, s.cluster.home).address): // the node has another cluster label
		return "", err
	case reqErr.Status/100 == 4: // a proxy blocks /readyz
		return anyCluster, nil
	}
	return cmp.Or(reqErr.cluster, anyCluster), err
}

package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/httpapi/record/lines"
)

// A Client with several addresses goes on at the next one when a node fails. Who may repeat what:
//
//	the request            no answer, or 500 and more    503 or 421 of a node,      other answers
//	                                                     or never sent
//	reads; renewals of     next node                     next node                  end
//	a certain version
//	other writes           end: ErrUnknown               next node                  end
//
// After a 503, a proxy may still have brought the request to a node. So if a repeated write meets a condition
// that does not hold, the first attempt may have changed the key. That is ErrUnknown, too.
//
// Each request names the cluster that it is for. A node that has left this cluster answers 421 and does
// nothing. Otherwise it would carry the request out alone, and the cluster would never know.
//
// Requests about one node, such as Leave and Status, always go to the first address.

// failover says which node is asked. All requests of a Client share it.
type failover struct {
	addresses []string               // of the nodes
	current   atomic.Uint32          // which of them is asked
	cluster   atomic.Pointer[string] // the ID of the cluster; nil: not known yet
	routes    routes
}

// anyCluster is what a request names if its client does not know the cluster. The answer then has the ID.
var anyCluster = "*"

// noTimeout is the limit of requests that end with their context only.
const noTimeout = time.Duration(math.MaxInt64)

// isForAnyNode reports whether each node would give the same answer.
func (c *call) isForAnyNode() bool {
	return strings.HasPrefix(c.path, keyPath) || c.path == "/db" && (c.query != "" || c.isWrite())
}

// isRetryable reports whether the call may be sent again although it may have taken effect.
func (c *call) isRetryable() bool { return c.idempotent || !c.isWrite() }

// withFailover calls attempt with a Client of one node, and then perhaps of the next ones. An attempt ends when
// its node says nothing for longer than limit.
func (c *Client) withFailover(ctx context.Context, call *call, attempt func(node *Client, timeout time.Duration) error) error {
	if c.failover == nil || !call.isForAnyNode() {
		return attempt(c, noTimeout)
	}
	t := retryState{call: call, start: time.Now()}
	if primary := c.routes.primaryOf(call.key()); primary != nil && primary.clusterID == c.targetCluster() {
		// If the primary hangs, this request has to wait for it. But later ones need not.
		slow := time.AfterFunc(slowPrimaryTimeout+call.wait, func() { primary.unreachable.Store(true) })
		err := attempt(primary.Client, c.attemptTimeout(ctx, call))
		slow.Stop()
		if err == nil {
			return nil
		}
		retry, healthy := t.evaluate(ctx, err)
		if !healthy {
			primary.unreachable.Store(true)
		}
		if !retry {
			return err
		}
	}
	for attempts := 1; ; attempts++ {
		current := c.current.Load()
		err := c.ensureCluster(ctx, &t)
		if err == nil {
			err = attempt(c.currentNode(), c.attemptTimeout(ctx, call))
		}
		if err == nil {
			return nil
		}
		retry, healthy := t.evaluate(ctx, err)
		if !healthy {
			c.current.CompareAndSwap(current, current+1) // unless another request has done it
		}
		if !retry || attempts%len(c.addresses) == 0 && !sleep(ctx, failoverBackoff) {
			return err
		}
	}
}

// retryState is a call that one node after another is asked to carry out.
type retryState struct {
	*call
	start          time.Time
	mayHaveArrived bool // an earlier attempt may have got to a node
	misdirected    int  // so many nodes were in another cluster
}

// evaluate reports whether the next node may be asked after an error, and whether this node is well.
func (t *retryState) evaluate(ctx context.Context, err error) (retry, healthy bool) {
	var reqErr *Error
	if !errors.As(err, &reqErr) || errors.Is(err, errWrongCluster) || errors.Is(err, lines.ErrTooLong) {
		return false, true
	}
	if reqErr.Status == http.StatusPreconditionFailed && t.mayHaveArrived && !t.isRetryable() {
		reqErr.Unknown = true
		reqErr.Detail += "; an earlier attempt may have changed it"
	}
	if reqErr.Status == http.StatusMisdirectedRequest {
		t.misdirected++
	} else if reqErr.Status/100 == 3 || reqErr.Status/100 == 4 {
		return false, true
	}
	wasSent := reqErr.Request == t.name() // and not only GET /readyz
	t.mayHaveArrived = t.mayHaveArrived || wasSent && reqErr.Status != 0
	retry = (!reqErr.Unknown || t.isRetryable()) && ctx.Err() == nil && time.Since(t.start) <= retryTimeout+t.wait
	return retry, errors.Is(ctx.Err(), context.Canceled)
}

// currentNode returns a Client of the node whose turn it is. Its requests name the cluster.
func (c *Client) currentNode() *Client {
	node := c.At(c.addresses[int(c.current.Load())%len(c.addresses)])
	node.clusterID = c.targetCluster()
	return node
}

// targetCluster returns the cluster that requests are for.
func (c *Client) targetCluster() string {
	return cmp.Or(c.clusterID, *cmp.Or(c.cluster.Load(), &anyCluster))
}

// ensureCluster makes sure that the Client knows the cluster in which the call is to be carried out.
func (c *Client) ensureCluster(ctx context.Context, t *retryState) error {
	isKnown := c.clusterID != "" || c.cluster.Load() != nil || len(c.addresses) == 1 // a single node is the choice of the user
	if isKnown && t.misdirected < len(c.addresses) {
		return nil
	}
	if c.clusterID != "" {
		return &Error{Request: t.name(), Err: errWrongCluster}
	}
	t.misdirected = 0
	if err := c.findCluster(ctx); t.isWrite() || errors.Is(err, errWrongCluster) {
		return err
	}
	return nil // any node may have the value, also if none is ready
}

// errWrongCluster means that a Client cannot go on, since its nodes are in other clusters.
var errWrongCluster = errors.New("no given node is in the cluster of your earlier requests: give other addresses")

// pinCluster returns a Client whose requests are for the present cluster, whatever becomes of the nodes.
func (c *Client) pinCluster(ctx context.Context) (*Client, error) {
	clone := *c
	if c.failover == nil {
		id, err := c.probeReady(ctx)
		if id == "" {
			return nil, err
		}
		clone.clusterID = id
		return &clone, nil
	}
	if err := c.ensureCluster(ctx, &retryState{call: &call{method: http.MethodPost}}); err != nil {
		return nil, err
	}
	clone.clusterID = c.currentNode().clusterID
	return &clone, nil
}

// findCluster asks the nodes in which cluster they are. The Client takes the cluster of the first ready node,
// because a node that has left is not ready. If the Client knows a cluster already, it changes to another one
// only if all nodes name that one.
func (c *Client) findCluster(ctx context.Context) (err error) {
	known := c.cluster.Load()
	var ids []string
	for i := range uint32(len(c.addresses)) {
		current := c.current.Load() + i
		var id string
		id, err = c.At(c.addresses[int(current)%len(c.addresses)]).probeReady(ctx)
		if known == nil && err == nil {
			c.current.Store(current)
			c.cluster.Store(&id)
			return nil
		}
		ids = append(ids, id)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	switch {
	case ids[0] == "": // a node does not answer
		return err
	case len(ids) == 1:
		c.cluster.Store(&ids[0])
		c.routes.known.Store(nil)
		return nil
	case known != nil && !slices.Contains(ids, *known):
		return &Error{Request: "GET /readyz", Err: errWrongCluster}
	}
	return err
}

// probeReady returns the cluster of a node, and an error if the node is not ready. Without an answer, the
// cluster is "".
func (c *Client) probeReady(ctx context.Context) (cluster string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, header, err := c.fetch(ctx, call{method: http.MethodGet, path: "/readyz"})
	var reqErr *Error
	switch {
	case err == nil:
		return cmp.Or(header.Get("DHT-Cluster"), anyCluster), nil
	case !errors.As(err, &reqErr) || reqErr.Status == 0:
		return "", err
	case reqErr.Status/100 == 4: // a proxy keeps the question from the node
		return anyCluster, nil
	}
	return cmp.Or(reqErr.cluster, anyCluster), err
}

// attemptTimeout returns how long a node may say nothing. If a call can be repeated, there must be time for all nodes.
func (c *Client) attemptTimeout(ctx context.Context, call *call) time.Duration {
	if !call.isRetryable() {
		return retryTimeout + call.wait
	}
	timeout := idleTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/time.Duration(len(c.addresses)))
	}
	return timeout + call.wait
}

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

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record/lines"
)

// A Client with several addresses fails over to the next one when a node fails. Whether it retries the request
// there depends on the request and on the failure:
//
//	request                       no response, or 5xx    never sent, or a node's 503 or 421    other status
//	read, or renewal by version   retry                  retry                                 fail
//	write with an idempotency key retry                  retry                                 fail
//	any other write               fail: ErrUnknown       retry                                 fail
//
// A proxy that returns a 503 may have delivered the request to another node before. So if a retried write fails
// its condition, the first attempt may have changed the key. That is ErrUnknown, too. Proxies feel free to repeat a
// write with an idempotency key, so for such a write even a node's own 503 leaves the outcome unknown.
//
// Each request names its cluster. A node that has left that cluster responds with 421 and does nothing. Otherwise
// it would execute the request on its own, and the cluster would never know.
//
// Requests about one node, such as Leave and Status, always go to the first address.

// failover tracks which node to use. All requests of a Client share it.
type failover struct {
	addresses []string
	current   atomic.Uint32          // index into addresses, modulo its length
	cluster   atomic.Pointer[string] // the cluster ID; nil until it is known
	routes    routes
}

// anyCluster is sent in DHT-Cluster while the cluster is unknown. The response then carries its ID.
var anyCluster = "*"

// noTimeout leaves it to the context to end a request.
const noTimeout = time.Duration(math.MaxInt64)

// isForAnyNode reports whether every node would give the same response.
func (c *call) isForAnyNode() bool {
	return strings.HasPrefix(c.path, keyPath) || c.path == "/db" && (c.query != "" || c.method == http.MethodPost)
}

// isRetryable reports whether the call may be sent again even if it may have taken effect.
func (c *call) isRetryable() bool { return c.idempotent || c.idempotencyKey != "" || !c.isWrite() }

// attemptFunc sends a call to one node. It should give up when the node sends nothing for timeout.
type attemptFunc func(node *Client, timeout time.Duration) error

// withFailover calls attempt for one node after another, until one succeeds or a retry is ruled out. It starts at
// the key's primary if that is known.
func (c *Client) withFailover(ctx context.Context, call *call, attempt attemptFunc) error {
	if c.failover == nil || !call.isForAnyNode() {
		return attempt(c, noTimeout)
	}
	state := retryState{call: call, start: time.Now()}
	if primary := c.routes.primaryOf(call.key()); primary != nil && primary.clusterID == c.targetCluster() {
		// If the primary hangs, this request has to wait for it, but later ones avoid it.
		slow := time.AfterFunc(slowPrimaryTimeout+call.wait, func() { primary.unreachable.Store(true) })
		err := attempt(primary.Client, c.attemptTimeout(ctx, call))
		slow.Stop()
		if err == nil {
			return nil
		}
		retry, healthy := state.evaluate(ctx, err)
		if !healthy {
			primary.unreachable.Store(true)
		}
		if !retry {
			return err
		}
	}
	for attempts := 1; ; attempts++ {
		current := c.current.Load()
		err := c.ensureCluster(ctx, &state)
		if err == nil {
			err = attempt(c.currentNode(), c.attemptTimeout(ctx, call))
		}
		if err == nil {
			return nil
		}
		retry, healthy := state.evaluate(ctx, err)
		if !healthy {
			c.current.CompareAndSwap(current, current+1) // unless another request has already moved on
		}
		if !retry || attempts%len(c.addresses) == 0 && !sleep(ctx, failoverBackoff) {
			return err
		}
	}
}

// retryState is the history of one call across its attempts.
type retryState struct {
	*call
	start          time.Time
	mayHaveArrived bool // an earlier attempt may have reached a node
	misdirected    int  // how many nodes responded that they are in another cluster
}

// evaluate records a failed attempt. It reports whether to retry at the next node, and whether later requests may
// keep using this one.
func (state *retryState) evaluate(ctx context.Context, err error) (retry, healthy bool) {
	var reqErr *Error
	if !errors.As(err, &reqErr) || errors.Is(err, errWrongCluster) || errors.Is(err, lines.ErrTooLong) || isInvalidRequest(err) {
		return false, true
	}
	if reqErr.Status == http.StatusPreconditionFailed && state.mayHaveArrived && !state.isRetryable() {
		reqErr.Unknown = true
		reqErr.Detail += "; an earlier attempt may have changed it"
	}
	if reqErr.Status == http.StatusMisdirectedRequest {
		state.misdirected++
	} else if reqErr.Status/100 == 3 || reqErr.Status/100 == 4 || reqErr.Status == http.StatusServiceUnavailable && state.needsUpgrade {
		return false, true
	}
	wasSent := reqErr.Request == state.name() // otherwise only the probe, GET /readyz, has failed
	state.mayHaveArrived = state.mayHaveArrived || wasSent && reqErr.Status != 0
	retry = (!reqErr.Unknown || state.isRetryable()) && ctx.Err() == nil && time.Since(state.start) <= retryTimeout+state.wait
	return retry, errors.Is(ctx.Err(), context.Canceled)
}

// currentNode returns a Client for the current node alone. Its requests name the cluster.
func (c *Client) currentNode() *Client {
	node := c.At(c.addresses[int(c.current.Load())%len(c.addresses)])
	node.clusterID = c.targetCluster()
	return node
}

// targetCluster returns the ID of the cluster that requests are for, or anyCluster.
func (c *Client) targetCluster() string {
	return cmp.Or(c.clusterID, *cmp.Or(c.cluster.Load(), &anyCluster))
}

// ensureCluster finds the cluster in which to execute the call, if that is unknown or every node has rejected it.
func (c *Client) ensureCluster(ctx context.Context, state *retryState) error {
	isKnown := c.clusterID != "" || c.cluster.Load() != nil || len(c.addresses) == 1 // a single node is the user's explicit choice
	if isKnown && state.misdirected < len(c.addresses) {
		return nil
	}
	if c.clusterID != "" {
		return &Error{Request: state.name(), Err: errWrongCluster}
	}
	state.misdirected = 0
	if err := c.findCluster(ctx); state.isWrite() || errors.Is(err, errWrongCluster) {
		return err
	}
	return nil // a read may succeed even if no node is ready
}

// errWrongCluster means that none of a Client's nodes is in its cluster any more.
var errWrongCluster = errors.New("no given node is in the cluster of your earlier requests: give other addresses")

// pinCluster returns a Client that is bound to the current cluster, even if its nodes later move to another one.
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

// findCluster probes the nodes for their cluster. At first the Client adopts the cluster of the first ready node,
// since a node that has left is not ready. Once it knows a cluster, it switches only if all nodes name the same one.
// If no node is ready, the current one becomes the next that has not left, for a read to try.
func (c *Client) findCluster(ctx context.Context) (err error) {
	known := c.cluster.Load()
	var ids []string
	var members []uint32 // the nodes that do not say that they have left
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
		if !hasCode(err, errcode.LeftCluster) {
			members = append(members, current)
		}
	}
	if known == nil && len(members) > 0 {
		c.current.Store(members[0])
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	switch {
	case ids[0] == "": // some node is unreachable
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
	case reqErr.Status/100 == 4: // a proxy blocks /readyz
		return anyCluster, nil
	}
	return cmp.Or(reqErr.cluster, anyCluster), err
}

// attemptTimeout returns the idle timeout of one attempt. A retryable call leaves time to try every node before
// the deadline of ctx. Any other call waits long, because giving up would make its outcome unknown, and so does
// a large one, which may take long to send.
func (c *Client) attemptTimeout(ctx context.Context, call *call) time.Duration {
	if !call.isRetryable() || len(call.body) >= largeBody {
		return retryTimeout + call.wait
	}
	timeout := idleTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/time.Duration(len(c.addresses)))
	}
	return timeout + call.wait
}

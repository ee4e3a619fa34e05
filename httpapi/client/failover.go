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
	turn      atomic.Uint32          // which of them is asked
	cluster   atomic.Pointer[string] // the ID of the cluster; nil: not known yet
	routes    routes
}

// anyCluster is what a request names if its client does not know the cluster. The answer then has the ID.
var anyCluster = "*"

// forever is the limit of requests that end with their context only.
const forever = time.Duration(math.MaxInt64)

// isForAnyNode reports whether each node would give the same answer.
func (c *call) isForAnyNode() bool {
	return strings.HasPrefix(c.path, keyPath) || c.path == "/db" && (c.query != "" || c.changes())
}

// mayRepeat reports whether the call may be sent again although it may have taken effect.
func (c *call) mayRepeat() bool { return c.idempotent || !c.changes() }

// somewhere calls attempt with a Client of one node, and then perhaps of the next ones. An attempt ends when
// its node says nothing for longer than limit.
func (c *Client) somewhere(ctx context.Context, call *call, attempt func(node *Client, limit time.Duration) error) error {
	if c.failover == nil || !call.isForAnyNode() {
		return attempt(c, forever)
	}
	t := try{call: call, begun: time.Now()}
	if primary := c.routes.to(call.key()); primary != nil && primary.in == c.wanted() {
		// If the primary hangs, this request has to wait for it. But later ones need not.
		slow := time.AfterFunc(slowPrimary+call.wait, func() { primary.lost.Store(true) })
		err := attempt(primary.Client, c.limit(ctx, call))
		slow.Stop()
		if err == nil {
			return nil
		}
		goesOn, isWell := t.judge(ctx, err)
		if !isWell {
			primary.lost.Store(true)
		}
		if !goesOn {
			return err
		}
	}
	for attempts := 1; ; attempts++ {
		turn := c.turn.Load()
		err := c.locate(ctx, &t)
		if err == nil {
			err = attempt(c.present(), c.limit(ctx, call))
		}
		if err == nil {
			return nil
		}
		goesOn, isWell := t.judge(ctx, err)
		if !isWell {
			c.turn.CompareAndSwap(turn, turn+1) // unless another request has done it
		}
		if !goesOn || attempts%len(c.addresses) == 0 && !pause(ctx, turnPause) {
			return err
		}
	}
}

// try is a call that one node after another is asked to carry out.
type try struct {
	*call
	begun    time.Time
	repeated bool // an earlier attempt may have got to a node
	misled   int  // so many nodes were in another cluster
}

// judge reports whether the next node may be asked after an error, and whether this node is well.
func (t *try) judge(ctx context.Context, err error) (goesOn, isWell bool) {
	var failure *Error
	if !errors.As(err, &failure) || errors.Is(err, errMoved) || errors.Is(err, lines.ErrTooLong) {
		return false, true
	}
	if failure.Status == http.StatusPreconditionFailed && t.repeated && !t.mayRepeat() {
		failure.Unknown = true
		failure.Detail += "; an earlier attempt may have changed it"
	}
	if failure.Status == http.StatusMisdirectedRequest {
		t.misled++
	} else if failure.Status/100 == 3 || failure.Status/100 == 4 {
		return false, true
	}
	wasSent := failure.Request == t.name() // and not only GET /readyz
	t.repeated = t.repeated || wasSent && failure.Status != 0
	goesOn = (!failure.Unknown || t.mayRepeat()) && ctx.Err() == nil && time.Since(t.begun) <= patience+t.wait
	return goesOn, errors.Is(ctx.Err(), context.Canceled)
}

// present returns a Client of the node whose turn it is. Its requests name the cluster.
func (c *Client) present() *Client {
	node := c.At(c.addresses[int(c.turn.Load())%len(c.addresses)])
	node.in = c.wanted()
	return node
}

// wanted returns the cluster that requests are for.
func (c *Client) wanted() string { return cmp.Or(c.in, *cmp.Or(c.cluster.Load(), &anyCluster)) }

// locate makes sure that the Client knows the cluster in which the call is to be carried out.
func (c *Client) locate(ctx context.Context, t *try) error {
	isKnown := c.in != "" || c.cluster.Load() != nil || len(c.addresses) == 1 // a single node is the choice of the user
	if isKnown && t.misled < len(c.addresses) {
		return nil
	}
	if c.in != "" {
		return &Error{Request: t.name(), Err: errMoved}
	}
	t.misled = 0
	if err := c.findCluster(ctx); t.changes() || errors.Is(err, errMoved) {
		return err
	}
	return nil // any node may have the value, also if none is ready
}

// errMoved means that a Client cannot go on, since its nodes are in other clusters.
var errMoved = errors.New("no given node is in the cluster of your earlier requests: give other addresses")

// inOneCluster returns a Client whose requests are for the present cluster, whatever becomes of the nodes.
func (c *Client) inOneCluster(ctx context.Context) (*Client, error) {
	own := *c
	if c.failover == nil {
		id, err := c.readyIn(ctx)
		if id == "" {
			return nil, err
		}
		own.in = id
		return &own, nil
	}
	if err := c.locate(ctx, &try{call: &call{method: http.MethodPost}}); err != nil {
		return nil, err
	}
	own.in = c.present().in
	return &own, nil
}

// findCluster asks the nodes in which cluster they are. The Client takes the cluster of the first ready node,
// because a node that has left is not ready. If the Client knows a cluster already, it changes to another one
// only if all nodes name that one.
func (c *Client) findCluster(ctx context.Context) (err error) {
	known := c.cluster.Load()
	var ids []string
	for i := range uint32(len(c.addresses)) {
		turn := c.turn.Load() + i
		var id string
		id, err = c.At(c.addresses[int(turn)%len(c.addresses)]).readyIn(ctx)
		if known == nil && err == nil {
			c.turn.Store(turn)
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
		return &Error{Request: "GET /readyz", Err: errMoved}
	}
	return err
}

// readyIn returns the cluster of a node, and an error if the node is not ready. Without an answer, the
// cluster is "".
func (c *Client) readyIn(ctx context.Context) (cluster string, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, header, err := c.fetch(ctx, call{method: http.MethodGet, path: "/readyz"})
	var failure *Error
	switch {
	case err == nil:
		return cmp.Or(header.Get("DHT-Cluster"), anyCluster), nil
	case !errors.As(err, &failure) || failure.Status == 0:
		return "", err
	case failure.Status/100 == 4: // a proxy keeps the question from the node
		return anyCluster, nil
	}
	return cmp.Or(failure.cluster, anyCluster), err
}

// limit returns how long a node may say nothing. If a call can be repeated, there must be time for all nodes.
func (c *Client) limit(ctx context.Context, call *call) time.Duration {
	if !call.mayRepeat() {
		return patience + call.wait
	}
	limit := answerSilence
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/time.Duration(len(c.addresses)))
	}
	return limit + call.wait
}

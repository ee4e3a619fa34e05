package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// rotation is a Client for requests that may take longer than a node runs. If one node fails, the next one
// goes on, also at addresses that New did not get.
type rotation struct {
	*Client
	retryState            // begun at the first failure since a node has answered
	skippedInsecure bool  // there are more nodes, but the token could be read on the way there
	addressesFresh  bool  // the addresses are up to date, because no node has failed since they were read
	failures        int   // failed requests since the last answer
	reason          error // the error of one of them
	notified        bool  // Client.Waits has been called since then
}

var errSkippedInsecure = errors.New("other nodes are not asked, since without TLS your token could be read on the way: name them, too, or use https://")

func (c *Client) newRotation() *rotation {
	clone := *c
	clone.failover = &failover{addresses: c.seeds}
	return &rotation{Client: &clone, retryState: retryState{call: &call{idempotent: true}, start: time.Now()}}
}

// pick returns a Client of the node whose turn it is.
func (n *rotation) pick(ctx context.Context) *Client {
	_ = n.ensureCluster(ctx, &n.retryState) // the node says itself if it is in another cluster
	return n.currentNode()
}

// discover returns the ring. It fails soon if none of the nodes that the user has named answers.
func (n *rotation) discover(ctx context.Context) (ring *Ring, err error) {
	for range n.addresses {
		callCtx, idle := withIdleTimeout(ctx, idleTimeout)
		ring, err = n.pick(ctx).Ring(callCtx)
		idle.stop()
		if err == nil {
			n.learn(ring)
			return ring, nil
		}
		n.current.Add(1)
	}
	return nil, err
}

// recordSuccess notes that the present node works. After a failure it asks this node for the addresses of all
// nodes, because nodes that have restarted may have new ones.
func (n *rotation) recordSuccess(ctx context.Context) {
	n.failures, n.reason, n.notified = 0, nil, false
	if n.addressesFresh {
		return
	}
	n.addressesFresh = true
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if ring, err := n.currentNode().Ring(ctx); err == nil { // otherwise go on with the known addresses
		n.learn(ring)
	}
}

// learn takes the cluster and its addresses from the ring of the present node.
func (n *rotation) learn(ring *Ring) {
	if ring.Cluster != "" && n.cluster.Load() == nil {
		n.cluster.Store(&ring.Cluster)
	}
	address := n.currentNode().Address()
	n.addressesFresh, n.addresses, n.skippedInsecure = true, slices.Clone(n.seeds), false
	for _, p := range ring.Peers {
		switch {
		case slices.ContainsFunc(n.addresses, func(a string) bool { return strings.EqualFold(a, p.Address) }):
		case n.At(p.Address) == nil:
			n.skippedInsecure = true
		default:
			n.addresses = append(n.addresses, p.Address)
		}
	}
	if i := slices.Index(n.addresses, address); i >= 0 {
		n.current.Store(uint32(i)) // stay at this node
	}
}

// advance moves on to the next node after an error. It returns an error if another attempt makes no sense.
func (n *rotation) advance(ctx context.Context, err error) error {
	if n.failures == 0 {
		n.start = time.Now() // the time before was spent on a long response, or by a slow caller
	}
	var reqErr *Error
	responded := errors.As(err, &reqErr) && reqErr.Status != 0
	if responded || n.reason == nil {
		n.reason = err // an answer says more than the error of a node that does not answer
	}
	if retry, _ := n.evaluate(ctx, err); !retry {
		if ctx.Err() != nil {
			return err
		}
		return n.reason
	}
	n.addressesFresh = false
	n.current.Add(1)
	n.failures++
	if !n.notified && (responded || n.failures == len(n.addresses)) && n.Waits != nil {
		n.notified = true
		if n.skippedInsecure {
			n.Waits(fmt.Errorf("%w; %w", n.reason, errSkippedInsecure))
		} else {
			n.Waits(n.reason)
		}
	}
	sleep(ctx, failoverBackoff) // if ctx has ended, the next request returns the error
	return nil
}

package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// rotation is the failover of one long-running operation, such as a watch or a backup. If a node fails, it moves on
// to the next, including nodes that it has discovered in the ring. It is not safe for concurrent use.
type rotation struct {
	*Client
	retryState            // its start is the first failure since the last success
	skippedInsecure bool  // some nodes are not used, because they would get the token in plaintext
	addressesFresh  bool  // no node has failed since the addresses were read
	failures        int   // failed requests since the last success
	reason          error // the most informative of their errors
	notified        bool  // Client.Waits has been called since the last success
}

var errSkippedInsecure = errors.New("other nodes are not asked, since without TLS your token could be read on the way: name them, too, or use https://")

func (c *Client) newRotation() *rotation {
	clone := *c
	clone.failover = &failover{addresses: c.seeds}
	return &rotation{Client: &clone, retryState: retryState{call: &call{idempotent: true}, start: time.Now()}}
}

// pick returns a Client for the current node.
func (r *rotation) pick(ctx context.Context) *Client {
	_ = r.ensureCluster(ctx, &r.retryState) // a node in another cluster will reject the request itself
	return r.currentNode()
}

// discover reads the ring and learns its addresses. It tries each seed once, so wrong addresses fail fast.
func (r *rotation) discover(ctx context.Context) (ring *Ring, err error) {
	for range r.addresses {
		callCtx, idle := withIdleTimeout(ctx, idleTimeout)
		ring, err = r.pick(ctx).Ring(callCtx)
		idle.stop()
		if err == nil {
			r.learn(ring)
			return ring, nil
		}
		r.current.Add(1)
	}
	return nil, err
}

// recordSuccess records that the current node works. After a failure it also refreshes the addresses, because nodes
// that have restarted may have new ones.
func (r *rotation) recordSuccess(ctx context.Context) {
	r.failures, r.reason, r.notified = 0, nil, false
	if r.addressesFresh {
		return
	}
	r.addressesFresh = true
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if ring, err := r.currentNode().Ring(ctx); err == nil { // otherwise keep the known addresses
		r.learn(ring)
	}
}

// learn takes the cluster ID and the addresses from the current node's ring.
func (r *rotation) learn(ring *Ring) {
	if ring.Cluster != "" && r.cluster.Load() == nil {
		r.cluster.Store(&ring.Cluster)
	}
	address := r.currentNode().Address()
	r.addressesFresh, r.addresses, r.skippedInsecure = true, slices.Clone(r.seeds), false
	for _, p := range ring.Peers {
		switch {
		case slices.ContainsFunc(r.addresses, func(a string) bool { return strings.EqualFold(a, p.Address) }):
		case r.At(p.Address) == nil:
			r.skippedInsecure = true
		default:
			r.addresses = append(r.addresses, p.Address)
		}
	}
	if i := slices.Index(r.addresses, address); i >= 0 {
		r.current.Store(uint32(i)) // stay at this node
	}
}

// advance moves on to the next node after err, and backs off. It returns an error if retrying is pointless.
func (r *rotation) advance(ctx context.Context, err error) error {
	if r.failures == 0 {
		r.start = time.Now() // time spent on a long response, or by a slow caller, does not count
	}
	var reqErr *Error
	responded := errors.As(err, &reqErr) && reqErr.Status != 0
	if responded || r.reason == nil {
		r.reason = err // a node's response says more than a connection error
	}
	if retry, _ := r.evaluate(ctx, err); !retry {
		if ctx.Err() != nil {
			return err
		}
		return r.reason
	}
	r.addressesFresh = false
	r.current.Add(1)
	r.failures++
	if !r.notified && (responded || r.failures == len(r.addresses)) && r.Waits != nil {
		r.notified = true
		if r.skippedInsecure {
			r.Waits(fmt.Errorf("%w; %w", r.reason, errSkippedInsecure))
		} else {
			r.Waits(r.reason)
		}
	}
	sleep(ctx, failoverBackoff) // if ctx is done, the next request reports that
	return nil
}

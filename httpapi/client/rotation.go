package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// nodesInTurn is a Client for requests that may take longer than a node runs. If one node fails, the next one
// goes on, also at addresses that New did not get.
type nodesInTurn struct {
	*Client
	try           // begun at the first failure since a node has answered
	leftOut bool  // there are more nodes, but the token could be read on the way there
	known   bool  // the addresses are up to date, because no node has failed since they were read
	failed  int   // failed requests since the last answer
	fault   error // the error of one of them
	told    bool  // Client.Waits has been called since then
}

var errLeftOut = errors.New("other nodes are not asked, since without TLS your token could be read on the way: name them, too, or use https://")

func (c *Client) nodesInTurn() *nodesInTurn {
	own := *c
	own.failover = &failover{addresses: c.named}
	return &nodesInTurn{Client: &own, try: try{call: &call{idempotent: true}, begun: time.Now()}}
}

// now returns a Client of the node whose turn it is.
func (n *nodesInTurn) now(ctx context.Context) *Client {
	_ = n.locate(ctx, &n.try) // the node says itself if it is in another cluster
	return n.present()
}

// begin returns the ring. It fails soon if none of the nodes that the user has named answers.
func (n *nodesInTurn) begin(ctx context.Context) (ring *Ring, err error) {
	for range n.addresses {
		within, silence := untilSilent(ctx, answerSilence)
		ring, err = n.now(ctx).Ring(within)
		silence.end()
		if err == nil {
			n.learn(ring)
			return ring, nil
		}
		n.turn.Add(1)
	}
	return nil, err
}

// answered notes that the present node works. After a failure it asks this node for the addresses of all
// nodes, because nodes that have restarted may have new ones.
func (n *nodesInTurn) answered(ctx context.Context) {
	n.failed, n.fault, n.told = 0, nil, false
	if n.known {
		return
	}
	n.known = true
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if ring, err := n.present().Ring(ctx); err == nil { // otherwise go on with the known addresses
		n.learn(ring)
	}
}

// learn takes the cluster and its addresses from the ring of the present node.
func (n *nodesInTurn) learn(ring *Ring) {
	if ring.Cluster != "" && n.cluster.Load() == nil {
		n.cluster.Store(&ring.Cluster)
	}
	present := n.present().Address()
	n.known, n.addresses, n.leftOut = true, slices.Clone(n.named), false
	for _, p := range ring.Peers {
		switch {
		case slices.ContainsFunc(n.addresses, func(a string) bool { return strings.EqualFold(a, p.Address) }):
		case n.At(p.Address) == nil:
			n.leftOut = true
		default:
			n.addresses = append(n.addresses, p.Address)
		}
	}
	if i := slices.Index(n.addresses, present); i >= 0 {
		n.turn.Store(uint32(i)) // stay at this node
	}
}

// next moves on to the next node after an error. It returns an error if another attempt makes no sense.
func (n *nodesInTurn) next(ctx context.Context, err error) error {
	if n.failed == 0 {
		n.begun = time.Now() // the time before was spent on a long response, or by a slow caller
	}
	var answer *Error
	isAnswer := errors.As(err, &answer) && answer.Status != 0
	if isAnswer || n.fault == nil {
		n.fault = err // an answer says more than the error of a node that does not answer
	}
	if goesOn, _ := n.judge(ctx, err); !goesOn {
		if ctx.Err() != nil {
			return err
		}
		return n.fault
	}
	n.known = false
	n.turn.Add(1)
	n.failed++
	if !n.told && (isAnswer || n.failed == len(n.addresses)) && n.Waits != nil {
		n.told = true
		if n.leftOut {
			n.Waits(fmt.Errorf("%w; %w", n.fault, errLeftOut))
		} else {
			n.Waits(n.fault)
		}
	}
	pause(ctx, turnPause) // if ctx has ended, the next request returns the error
	return nil
}

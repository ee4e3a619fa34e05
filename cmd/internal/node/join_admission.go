package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/wire"
)

// addTimeout is how long a joiner retries Add without a definite response. Then it sends Abort.
const addTimeout = 8 * time.Second

var (
	errTargetUnresponsive = fmt.Errorf("%w: the target cluster stopped responding during the join; "+
		"this node is unchanged (if the cluster has already added it, the cluster will remove it)", partition.ErrUnavailable)
	errRemovedByTarget = fmt.Errorf("%w: the target cluster removed this node before the join finished; this node is unchanged",
		partition.ErrUnavailable)
)

// joinAdmission is the joiner's state machine for getting added to the other cluster (step 6 in join.go). It chooses
// each request from the responses so far.
type joinAdmission struct {
	intent datadir.JoinIntent
	level  partition.Level // the feature level of this node's release
	zone   string
	weight int
	start  time.Time
	// pending is true if an earlier Add may still take effect.
	pending bool
	// refusal is why the join must be abandoned. Once it is set, nextRequest returns only Abort requests.
	refusal error
	moved   map[string]bool // contacts that have left the cluster
}

func newAdmission(intent datadir.JoinIntent, level partition.Level, zone string, weight int) *joinAdmission {
	return &joinAdmission{
		intent:  intent,
		level:   level,
		zone:    zone,
		weight:  weight,
		start:   time.Now(),
		pending: intent.Membership.Incarnation > 1, // an Add may have been sent before the restart
		moved:   make(map[string]bool),
	}
}

func (a *joinAdmission) nextRequest() joinrpc.Request {
	if a.refusal == nil && a.pending && time.Since(a.start) > addTimeout {
		a.refusal = errTargetUnresponsive
	}

	req := joinrpc.Request{Kind: joinrpc.Add, Cluster: a.intent.Membership.Cluster, JoinID: a.intent.ID}
	if a.refusal != nil {
		req.Kind = joinrpc.Abort
		return req
	}

	req.Timestamp = a.intent.Timestamp
	req.ComparedAt = a.intent.ComparedAt
	req.Peer = &partition.Peer{
		ID: a.intent.Membership.Node, Name: a.intent.Name, Address: a.intent.Address, Level: a.level,
		Zone: a.zone, Weight: a.weight, BringsKeys: a.intent.BringsKeys,
	}
	return req
}

// handleResponse processes the response to nextRequest. The admission is decided when the node was added (the error
// is nil), when it never will be, or when no contact is left.
func (a *joinAdmission) handleResponse(address string, resp joinrpc.Response, err error) (decided bool, _ error) {
	adding := a.refusal == nil
	if err != nil {
		mayBeAdded := adding && !errors.Is(err, wire.ErrNotSent)
		a.pending = a.pending || mayBeAdded
		return false, nil
	}

	delete(a.moved, address)
	switch resp.Result {
	case joinrpc.Done:
		return true, a.refusal
	case joinrpc.Added:
		return true, nil
	case joinrpc.Aborted:
		if adding {
			a.refusal = errRemovedByTarget
		}
		return true, a.refusal
	case joinrpc.Refused:
		return a.refuse(fmt.Errorf("%w: %s: %s", admin.ErrConflict, address, resp.Text))
	case joinrpc.Departing:
		return a.refuse(errClusterChanged)
	case joinrpc.Moved:
		a.moved[address] = true
		return len(a.moved) == len(a.intent.Contacts), errClusterChanged
	}

	a.pending = a.pending || adding
	return false, nil
}

// refuse records a rejection. If an earlier Add may still take effect, the rejection is final only once the join has
// been aborted.
func (a *joinAdmission) refuse(cause error) (decided bool, _ error) {
	if a.refusal == nil {
		a.refusal = cause
	}
	return !a.pending, a.refusal
}

// run calls the contacts in turn, and returns nil once the node has been added. Any error other than ctx's means that
// the node will never be added, or that all contacts have left the cluster.
func (a *joinAdmission) run(ctx context.Context, client *joinrpc.Client) error {
	for i := 0; ; i++ {
		address := a.intent.Contacts[i%len(a.intent.Contacts)]
		resp, err := client.Call(ctx, address, a.nextRequest())
		if decided, err := a.handleResponse(address, resp, err); decided {
			return err
		}
		if err := clock.SleepWithJitter(ctx, retryInterval); err != nil {
			return err
		}
	}
}

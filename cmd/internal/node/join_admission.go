package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/wire"
)

// addingTime is how long a joiner asks to be added without a clear answer. Then it asks to abort.
const addingTime = 8 * time.Second

var (
	errTargetSilent = fmt.Errorf("%w: the cluster to join has stopped answering; this node stays as it was "+
		"(if it was added, the cluster removes it again)", partition.ErrUnavailable)
	errTargetDrops = fmt.Errorf("%w: the cluster to join has removed this node again; it stays as it was",
		partition.ErrUnavailable)
)

// admission decides what a joiner asks next. It goes by the answers so far.
type admission struct {
	intent joinIntent
	level  partition.Level // of this node's release
	zone   string
	weight int
	begun  time.Time
	// pending means that a question to add this node may still take effect.
	pending bool
	// refusal is why the node must not be added any more. Once it is set, the node asks to abort.
	refusal error
	moved   map[string]bool // contacts that have left the cluster
}

func newAdmission(intent joinIntent, level partition.Level, zone string, weight int) *admission {
	return &admission{
		intent:  intent,
		level:   level,
		zone:    zone,
		weight:  weight,
		begun:   time.Now(),
		pending: intent.Membership.Incarnation > 1, // asked before a crash
		moved:   make(map[string]bool),
	}
}

func (a *admission) question() joinrpc.Request {
	if a.refusal == nil && a.pending && time.Since(a.begun) > addingTime {
		a.refusal = errTargetSilent
	}
	q := joinrpc.Request{Kind: joinrpc.Add, Cluster: a.intent.Membership.Cluster, JoinID: a.intent.ID}
	if a.refusal != nil {
		q.Kind = joinrpc.Abort
		return q
	}
	q.Stamp = a.intent.Stamp
	q.Peer = &partition.Peer{
		ID: a.intent.Membership.Node, Name: a.intent.Name, Address: a.intent.Address, Level: a.level,
		Zone: a.zone, Weight: a.weight,
	}
	return q
}

// take judges the answer to question. It is decided when the node was added (nil), when it never will be, or
// when no contact is left to ask.
func (a *admission) take(address string, reply joinrpc.Response, err error) (decided bool, _ error) {
	adding := a.refusal == nil
	if err != nil {
		a.pending = a.pending || adding && !errors.Is(err, wire.ErrNotSent)
		return false, nil
	}
	delete(a.moved, address)
	switch reply.Result {
	case joinrpc.Done:
		return true, a.refusal
	case joinrpc.Added:
		return true, nil
	case joinrpc.Aborted:
		if adding {
			a.refusal = errTargetDrops
		}
		return true, a.refusal
	case joinrpc.Refused:
		return a.refuse(fmt.Errorf("%w: %s: %s", admin.ErrConflict, address, reply.Text))
	case joinrpc.Departing:
		return a.refuse(errMoving)
	case joinrpc.Moved:
		a.moved[address] = true
		return len(a.moved) == len(a.intent.Contacts), errMoving
	}
	a.pending = a.pending || adding
	return false, nil
}

// refuse ends the asking at once if no question is pending, otherwise when the join has been aborted.
func (a *admission) refuse(why error) (decided bool, _ error) {
	if a.refusal == nil {
		a.refusal = why
	}
	return !a.pending, a.refusal
}

// ask asks one contact after the other. Nil means that the node was added. Any other error than ctx's means
// that it never will be, or that no contact is left to ask.
func (a *admission) ask(ctx context.Context, v *joinrpc.Client) error {
	for i := 0; ; i++ {
		address := a.intent.Contacts[i%len(a.intent.Contacts)]
		reply, err := v.Call(ctx, address, a.question())
		if decided, err := a.take(address, reply, err); decided {
			return err
		}
		if err := clock.SleepWithJitter(ctx, retryPause); err != nil {
			return err
		}
	}
}

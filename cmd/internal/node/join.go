package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// How a node joins a cluster. It serves requests all the time, but in steps 5 to 8 they wait, usually for
// less than a second. After a crash, Node.resumeChange goes on with the step in the third column. That is
// the right step if the crash came after the second column was stored.
//
//	step                                                  stored in it          a start after a crash goes on with
//	 1 findCluster asks the contacts who they are         nothing               nothing: there is no join
//	 2 leave the present cluster, if it has other nodes   see leave.go          nothing: this node stands alone
//	 3 fsm.Departing: others cannot join this node        own Raft log          admitJoiners: others can join again
//	 4 choose a new node id                               state.Join            step 5
//	 5 openMembership under the new id                    new Raft directory    step 5
//	 6 becomePeer: the other cluster adds the new id      its Raft log          step 5: it finds out in step 6
//	 7 switchOver: the new membership is the current one, state.Membership,     step 8
//	   the old copies are still to be imported            state.Import
//	 8 start the copies, open the gate                    nothing               step 8
//	 9 importAll writes the old records to the cluster,   no state.Import       nothing: the join is done
//	   then the old copies are deleted
//	10 wait until this node has its share of the copies   nothing               nothing: the join is done
//
// If the other cluster refuses in step 6, rollBack undoes steps 3 to 5. But an answer may get lost. Then the
// cluster may count on the new id, and its vote, without this node knowing. So a refusal counts only in two
// cases. In the first one, the join was aborted there for ever. In the second one, the new Raft log is still
// empty, so no node has ever heard of the new id. The new id is never used again.
//
// If the other cluster falls silent for good at this very moment, this node gives the join up after
// Config.ReplaceAfter. If the other cluster comes back, it drops the new id after the same time.
//
// If both sides have a key, the later write wins. Versions (stamps) are times, so the clocks of both sides
// matter. The join has a stamp S by the other cluster's clock. What this node brings is written at S at most,
// and whatever clients write after step 6 gets more than S. Example: S is 1000, and this node's clock is
// ahead. Its record of version 1700 is imported as 1000, and loses against a write after the join, which gets
// 1001 or more.

const (
	// retryInterval is about how long a join waits before it asks again.
	retryInterval = 200 * time.Millisecond
	// followTimeout is how long a node that others have joined meanwhile stays with them. In this time its
	// target may join them, too. Afterwards the node leaves them. See joinTarget.
	followTimeout = 5 * time.Second
	// bootstrapWaitTimeout is how long a join waits for a node that looks for a cluster, and begins one in bootstrapDelay.
	bootstrapWaitTimeout = 2 * bootstrapDelay
)

var (
	// errClusterChanged says that the cluster to join, or this node's own, has changed, and the join has to start
	// again. Nothing else has happened.
	errClusterChanged = errors.New("the cluster to join is joining another one")
)

// joinRequest is one request to join, over all its tries.
type joinRequest struct {
	node            *Node
	contacts        []admin.Contact
	byOperator      bool      // by an operator
	wasStandalone   bool      // when it was asked
	hasLeft         bool      // another cluster, for this join
	since           time.Time // when it began, or when the node was last seen to stay (see joinTarget)
	cancelledLeaves uint64    // Node.cancelledLeaves when it was asked
}

// joinFunc runs a join. ctx is the node's context. Once client is done, the join stops waiting for other nodes.
type joinFunc func(ctx, client context.Context) (admin.JoinReport, error)

func newJoinRequest(n *Node, contacts []admin.Contact, byOperator bool) *joinRequest {
	return &joinRequest{
		node: n, contacts: contacts, byOperator: byOperator, since: time.Now(), wasStandalone: n.membership().IsStandalone(),
		cancelledLeaves: n.cancelledLeaves.Load(),
	}
}

// Join leaves the present cluster, if it has other nodes, and joins the cluster of the first contact that
// answers. If the node cannot find its own cluster, it first looks for that at the contacts.
func (n *Node) Join(client context.Context, contacts []admin.Contact) (report admin.JoinReport, err error) {
	n.discovery.update(func(now *discoveryStatus) { now.latestContacts = contacts })
	if mbr := n.membership(); mbr.Quorum.Err() != nil {
		mbr.Quorum.Refresh(client)
	}
	j, done := newJoinRequest(n, contacts, true), admin.JoinReport{}
	err = n.changes.run(client, func(ctx, client context.Context) (err error) {
		done, err = j.run(ctx, client)
		return err
	})
	if err == nil { // else the join may go on
		report = done
	}
	return report, err
}

func (j *joinRequest) run(ctx, client context.Context) (admin.JoinReport, error) {
	err := j.changeCluster(ctx, client)
	switch {
	case errors.Is(err, errAlreadyMember):
		report := admin.JoinReport{AlreadyMember: true}
		if m := j.node.membership().Raft.Map(); m != nil { // the node may have rejoined by itself just now
			report.Waiting = j.node.membership().Quorum.CountUnserved(m)
		}
		return report, nil
	case err != nil && j.hasLeft:
		return admin.JoinReport{}, fmt.Errorf("%w; this node has left its former cluster and is standalone", err)
	case err != nil:
		return admin.JoinReport{}, err
	}
	return j.node.finishJoin(ctx)
}

// changeCluster takes steps 1 to 8. It starts again while one of the clusters is joining another one.
func (j *joinRequest) changeCluster(ctx, client context.Context) error {
	j.node.discovery.target.Store(&joinTarget{since: time.Now()})
	defer j.node.discovery.target.Store(nil)
	waitCtx, cancel := member.WhileAll(ctx, client)
	defer cancel()
	for {
		c, err := j.prepare(ctx, waitCtx)
		if err == nil {
			err = j.attempt(ctx, c)
		}
		if !errors.Is(err, errClusterChanged) {
			return err
		}
		if clock.SleepWithJitter(waitCtx, retryInterval) != nil {
			return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
		}
	}
}

// prepare takes steps 1 and 2. It returns a cluster when this node stands alone and can join it.
func (j *joinRequest) prepare(ctx, waitCtx context.Context) (*remoteCluster, error) {
	mbr := j.node.membership()
	if j.node.state.get().Import != nil && mbr.IsStandalone() {
		// The data that an earlier join has brought is imported first. The next join takes its stamp S
		// afterwards, so that no write that is made here meanwhile is above S.
		if _, err := j.node.finishJoin(ctx); err != nil {
			return nil, err
		}
	}
	c, err := j.findCluster(waitCtx, mbr)
	if err != nil {
		return nil, err
	}
	target := &joinTarget{address: c.address(), winsCycle: winsCycle(waitCtx, mbr, &c.Info)}
	j.node.discovery.target.Store(target)
	if target.winsCycle {
		j.since = time.Now()
	}
	switch standalone := mbr.IsStandalone(); {
	case !standalone && j.wasStandalone && time.Since(j.since) < followTimeout:
		return nil, errClusterChanged // others have come, and perhaps the target follows them
	case !standalone:
		err := j.node.leave(ctx, waitCtx, false, j.cancelledLeaves)
		if errors.Is(err, fsm.ErrLastPeer) && expectsPeer(mbr) {
			return nil, errClusterChanged
		}
		if err != nil {
			return nil, fmt.Errorf("leave the present cluster first: %w", err)
		}
		j.hasLeft = true
		return nil, errClusterChanged // the other cluster may have changed meanwhile
	case c.Discovering && time.Since(j.since) > bootstrapWaitTimeout:
		return nil, fmt.Errorf("%w: %s has no cluster yet, and refuses clients: its /readyz says what it waits for",
			partition.ErrUnavailable, c.Name)
	case c.Departing:
		return nil, errClusterChanged
	}
	return c, nil
}

// attempt takes steps 3 to 8. After an error everything is as it was before step 3.
func (j *joinRequest) attempt(ctx context.Context, c *remoteCluster) error {
	old := j.node.membership()
	intent := joinIntent{
		ID:       randomID(),
		Name:     j.node.cfg.Name,
		Address:  j.node.port.address,
		Zone:     j.node.cfg.zoneIn(j.node.port.address, &c.Info),
		Stamp:    c.Stamp,
		Contacts: c.addresses,
		Membership: member.Record{
			Generation:  j.node.state.get().LastGeneration + 1,
			Node:        partition.NodeID(randomID()),
			Cluster:     c.Cluster,
			Incarnation: 1,
			Settings:    c.Settings,
			Ordered:     j.byOperator,
		},
	}
	switch err := old.Raft.Propose(ctx, &fsm.Departing{JoinID: intent.ID}); {
	case errors.Is(err, fsm.ErrNotAlone), errors.Is(err, fsm.ErrDeparting):
		return errClusterChanged
	case err != nil:
		return fmt.Errorf("keep others from joining this node: %w", err)
	}
	err := j.node.state.update(func(s *state) {
		s.Join = &intent
		s.LastGeneration = intent.Membership.Generation
	})
	if err != nil {
		return err
	}
	m := joinSwitch{node: j.node, old: old, intent: intent}
	return m.run(ctx)
}

// finishJoin takes steps 9 and 10.
func (n *Node) finishJoin(ctx context.Context) (admin.JoinReport, error) {
	mbr, im := n.membership(), n.imports.Load()
	ctx, cancel := mbr.WhileMember(ctx)
	defer cancel()
	if err := n.importAll(ctx, mbr, im); err != nil {
		if cause := context.Cause(ctx); cause != nil {
			return admin.JoinReport{}, fmt.Errorf("import this node's data: %w", cause)
		}
		n.fail(err)
		return admin.JoinReport{}, err
	}
	m, err := mbr.WaitUntilSettled(ctx)
	if err != nil {
		return admin.JoinReport{}, fmt.Errorf("wait for this node's replicas: %w", context.Cause(ctx))
	}
	mbr.WaitForOthers(ctx, mbr.Record.Cluster, mbr.Peers.Active(), m.Version)
	count := im.Progress()
	report := admin.JoinReport{
		Imported: count.Imported, Replaced: count.Replaced, Lost: count.Lost, Waiting: mbr.Quorum.CountUnserved(m),
	}
	n.log.Info("joined", "cluster", mbr.Record.Cluster,
		"imported", report.Imported, "replaced", report.Replaced, "lost", report.Lost)
	if report.Waiting > 0 {
		n.log.Warn("some partitions are unavailable because their nodes are down: start those again, or run dht forget", "partitions", report.Waiting)
	}
	return report, nil
}

// expectsPeer reports whether a peer is on its way into this cluster. Such a peer was added, and has not
// shown itself yet. It will come, or be dropped again.
func expectsPeer(mbr *member.Member) bool {
	m := mbr.Raft.Map()
	return m != nil && slices.ContainsFunc(m.Peers, func(p partition.Peer) bool {
		return p.ID != mbr.Record.Node && p.Importing && p.Incarnation == 1 && p.State != partition.Leaving &&
			!slices.ContainsFunc(m.Table, func(r partition.Row) bool { return slices.Contains(r.InSync, p.ID) })
	})
}

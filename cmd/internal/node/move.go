package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/wire"
)

const (
	// answerTime is how long a joiner waits for a clear answer, and then again for a map that has it.
	// Requests wait as long.
	answerTime = 15 * time.Second
	// removalInterval is how often a joiner that its new cluster has called asks whether it was dropped.
	removalInterval = 2 * time.Second
)

// move takes the node from its old membership to the next one: steps 5 to 8 of a join.
type move struct {
	node *Node
	joinIntent
	old, next *member.Member // next is nil before it is open
}

// carryOut takes steps 5 to 8. Requests wait until it is known which membership they are for.
func (m *move) carryOut(ctx context.Context) error {
	m.node.holdRequests(ctx, "the node is joining another cluster")
	var err error
	if m.next, err = m.node.openMembership(m.Membership); err != nil {
		return m.stayAlone(ctx, err)
	}
	if err := m.becomePeer(ctx); err != nil {
		if ctx.Err() != nil {
			return member.ErrClosed // the next start goes on
		}
		return m.stayAlone(ctx, err)
	}
	return m.switchOver(ctx)
}

func (m *move) stayAlone(ctx context.Context, why error) error {
	if m.next != nil {
		if err := m.node.closeMembership(m.next); err != nil {
			m.node.log.Warn("stay alone", "error", err)
		}
	}
	if err := m.node.saveState(func(s *state) { s.Join = nil }); err != nil {
		return err
	}
	m.node.deleteRaft(m.Membership.Generation)
	m.node.gate.open(m.old)
	if err := admitJoiners(ctx, m.old); err != nil {
		m.node.log.Warn("stay alone", "error", err)
	}
	return why
}

// admitJoiners undoes step 3, if that is necessary.
func admitJoiners(ctx context.Context, ms *member.Member) error {
	joinID := ms.Raft.Map().Departing
	if joinID == 0 {
		return nil
	}
	if err := ms.Raft.Propose(ctx, &fsm.Stay{JoinID: joinID}); err != nil {
		return fmt.Errorf("let others join this node again: %w", err)
	}
	return nil
}

// switchOver takes steps 7 and 8.
func (m *move) switchOver(ctx context.Context) error {
	joined := m.next.Raft.Map()
	if err := m.old.AdmitLost(joined); err != nil {
		m.node.fail(err)
		return err
	}
	imports := importer.Intent{
		From:       m.old.Record.Generation,
		Partitions: m.old.Raft.Map().Settings.Partitions,
		Stamp:      m.Stamp,
		TimeAhead:  m.old.Host().TimeAhead(),
		Cluster:    m.Membership.Cluster,
		Announced:  true,
		Version:    joined.Version,
		Deletes:    m.old.Record.Bootstrap != nil && m.old.Record.Bootstrap.HalfImported == m.Membership.Cluster,
	}
	err := m.node.saveState(func(s *state) {
		s.Membership = m.Membership
		s.Membership.HasRaft = true
		s.Join = nil
		s.Import = &imports
		// The cluster still lives. This node was only cut off when it was recovered. If the entry stayed, the
		// other nodes would be told to give the cluster up.
		s.Recovered = slices.DeleteFunc(slices.Clone(s.Recovered), func(c partition.ClusterID) bool { return c == imports.Cluster })
	})
	if err != nil {
		return err
	}
	m.node.memberships.current.Store(m.next)
	// The old membership closes before the import reads its copies, because a write that was stuck in it may
	// still change them.
	if err := m.node.closeMembership(m.old); err != nil {
		m.node.log.Warn("join", "error", err)
	}
	if err := m.node.loadImport(m.node.savedState()); err != nil {
		m.node.fail(err)
		return err
	}
	return m.node.startServing(ctx, m.next)
}

// becomePeer takes step 6. It returns nil once the next membership has a map that has this node. After any
// other error than ctx's, no node counts on the new id, or those that do will drop it.
func (m *move) becomePeer(ctx context.Context) error {
	begun := time.Now()
	ctx, cancel := context.WithCancel(ctx)
	asking, stop := context.WithTimeout(ctx, answerTime)
	seen := make(chan struct{}) // closed when next is a peer, or ctx has ended
	go func() {
		defer stop()
		defer close(seen)
		m.next.Raft.WaitFor(ctx, func(*partition.Map) bool { return m.next.IsPeer() })
	}()
	defer func() {
		cancel()
		<-seen
	}()
	why := newAdmission(m.joinIntent, m.node.cfg.Level, cmp.Or(m.node.cfg.Zone, m.Zone), m.node.cfg.Weight).ask(asking, m.old.JoinRPC)
	wait := time.After(0)
	if why == nil {
		wait = time.After(answerTime)
	}
	if why == nil || asking.Err() != nil {
		why = errTargetSilent
	}
	for {
		select {
		case <-seen:
		case <-wait:
		}
		switch {
		case m.next.IsPeer():
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case m.next.Raft.Status().LastIndex == 0:
			return why // a leader sends its log only to nodes that were added, so nothing was said under the new id
		case m.next.WasRemoved(ctx):
			return errTargetDrops
		case time.Since(begun) > m.node.cfg.ReplaceAfter:
			return errTargetSilent
		}
		wait = time.After(removalInterval)
	}
}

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

// loadImport makes the importer if the state says that an import is under way.
func (n *Node) loadImport(s state) error {
	if s.Import == nil {
		return nil
	}
	im, err := importer.New(n.ctx, importer.Config{
		Store: n.store, Intent: *s.Import, Write: n.writeImport, Now: n.clock.Now, Timeout: keyTimeout, Log: n.log,
		Fate: n.fateOf,
	})
	if err == nil {
		n.imports.Store(im)
	}
	return err
}

// writeImport carries out an import in the current cluster, whether the gate is open or not. Only a primary
// whose map has this node may take it (Op.Since), because others may still give versions below S.
func (m *memberships) writeImport(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	ms := m.membership()
	h, agreed := ms.Host(), ms.Raft.Map()
	if h == nil || agreed == nil {
		return partition.Outcome{}, partition.Info{}, partition.ErrUnavailable
	}
	if self, ok := agreed.Peer(ms.Record.Node); ok {
		op.Since = self.UpAt
	}
	return h.Write(ctx, op)
}

// fateOf tells an import whether the current cluster still has what a partition held at a ring version.
func (m *memberships) fateOf(p partition.ID, since partition.Version) importer.Fate {
	agreed := m.membership().Raft.Map()
	switch {
	case agreed == nil:
		return importer.Undecided
	case agreed.Table[p].ResetAt > since:
		return importer.GivenUp
	case slices.ContainsFunc(agreed.Table[p].InSync, func(id partition.NodeID) bool { return !agreed.IsSilent(id) }):
		return importer.Intact
	}
	return importer.Undecided
}

// endImportIfDone is for a node that has crashed just after the cluster had heard that the import is done.
// From then on deletes leave no tombstones, so nothing may be imported again. The caller ensures that the map
// is the present one.
func (t *table) endImportIfDone(ms *member.Member) {
	im := t.imports.Load()
	if im == nil || !im.Intent.Announced {
		return
	}
	if self, ok := ms.Raft.Map().Peer(ms.Record.Node); ok && !self.Importing {
		im.Finish()
	}
}

// importAll imports everything that is left, and deletes the old generation.
func (n *Node) importAll(ctx context.Context, ms *member.Member, im *importer.Importer) error {
	if !im.IsFinished() {
		if err := im.Run(ctx); err != nil {
			return err
		}
	}
	if im.Intent.Announced {
		if err := ms.Raft.Propose(ctx, &fsm.ImportDone{}); err != nil && !errors.Is(err, fsm.ErrUnknownPeer) {
			return err
		}
	}
	s := n.savedState()
	s.Import = nil
	if err := n.store.DropGeneration(im.Intent.From, s.meta()); err != nil {
		return fmt.Errorf("delete the imported data: %w", err)
	}
	n.setState(s)
	n.imports.Store(nil)
	n.deleteRaft(im.Intent.From)
	return nil
}

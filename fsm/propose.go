package fsm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
)

const (
	// enqueueTimeout limits how long the leader's Raft may take to accept an entry.
	enqueueTimeout = time.Second
	// resendInterval is how often a command that a leader has accepted is resent, in case that leader has dropped it
	// and still leads.
	resendInterval = time.Second
	// leaderRetryInterval is the backoff after no leader has accepted a command.
	leaderRetryInterval = 50 * time.Millisecond
)

// ErrClosed means that Close was called.
var ErrClosed = errors.New("raft node closed")

// Propose sends the command to the leader, and retries until this node has applied it. If the command was refused, it
// returns the Refusal, and nothing has changed. See "Outcomes" in the package comment.
//
// Only one command is in flight at a time, so that numbers are applied in order. Other calls wait. If ctx ends first,
// the error is partition.ErrUnavailable if the command was certainly not proposed, and otherwise partition.ErrUnknown.
// Such a command has been executed or is void by the time that the outcome of a later one is known.
func (r *Raft) Propose(ctx context.Context, c command) error {
	select {
	case r.proposeLock <- struct{}{}:
		defer func() { <-r.proposeLock }()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, context.Cause(ctx))
	case <-r.ctx.Done():
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, ErrClosed)
	}

	if err := r.checkProposer(c); err != nil {
		return err
	}
	h := header{r.cfg.Self, r.cfg.Incarnation, r.lastNumber + 1}
	if err := checkOverflow(h, c); err != nil {
		return err
	}

	r.lastNumber++ // guarded by proposeLock
	entry := seal(entry{h, kindOf(c), marshal(c), partition.ClientOf(ctx)})
	sent := false
	for {
		leaderChanged := r.leaderChanged.Next()
		timeout := leaderRetryInterval
		if r.sendToLeader(ctx, leaderChanged, entry, &sent) {
			timeout = resendInterval
		}

		result, known, err := r.awaitOutcome(ctx, h.Number, leaderChanged, timeout)
		switch {
		case known && result != 0:
			return result
		case known:
			return nil
		case err != nil && sent:
			return fmt.Errorf("%w: %w", partition.ErrUnknown, err)
		case err != nil:
			return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
		}
	}
}

// checkProposer refuses locally what State.apply would refuse without recording its number. A node may propose only as
// a peer, and only peerUp until that is applied. Otherwise a late duplicate of a refused command could be executed
// after its proposer has reported the refusal.
func (r *Raft) checkProposer(c command) error {
	m := r.Map()
	if m == nil {
		return ErrUnknownPeer
	}
	p, ok := m.Peer(r.cfg.Self)
	if !ok {
		return ErrUnknownPeer
	}

	if _, up := c.(*peerUp); p.Incarnation != r.cfg.Incarnation && !up {
		return ErrStale
	}
	if m.Level < requiredLevel(c) {
		return ErrNotUpgraded
	}
	return nil
}

// awaitOutcome waits for the outcome, a change of leader, or the timeout. It returns an error if ctx ends or r is
// closed.
func (r *Raft) awaitOutcome(ctx context.Context, number uint64, leaderChanged <-chan struct{}, timeout time.Duration) (
	result Refusal, known bool, err error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	for {
		applied := r.machine.applied.Next()
		if result, known := r.machine.outcome(number); known {
			return result, true, nil
		}

		select {
		case <-applied:
		case <-leaderChanged:
			return 0, false, nil
		case <-timer.C:
			return 0, false, nil
		case <-ctx.Done():
			return 0, false, context.Cause(ctx)
		case <-r.ctx.Done():
			return 0, false, ErrClosed
		}
	}
}

// sendToLeader passes the entry to the leader, local or remote, and reports whether the leader has accepted it. It sets
// sent if a leader may have it. It follows one redirect, and gives up when the leader changes.
func (r *Raft) sendToLeader(ctx context.Context, leaderChanged <-chan struct{}, entry []byte, sent *bool) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-leaderChanged:
			cancel()
		case <-ctx.Done():
		}
	}()

	leader, ok := r.Leader()
	for hops := 0; ok && hops < 2; hops++ {
		if leader == r.cfg.Self {
			accepted := r.enqueue(entry)
			*sent = *sent || accepted
			return accepted
		}

		*sent = true
		resp, err := r.call(ctx, leader, request{Propose: entry})
		if err != nil {
			return false
		}
		if resp.Accepted {
			return true
		}
		ok = resp.Leader != 0 && resp.Leader != leader
		leader = resp.Leader
	}
	return false
}

// enqueue passes an entry to the local Raft if this node leads. It ignores Raft's future, which reveals no more than
// the State does, and never completes if Raft shuts down.
func (r *Raft) enqueue(entry []byte) bool {
	if !r.isLeader() {
		return false
	}
	if r.shouldAppend(entry) {
		r.raft.Apply(entry, enqueueTimeout)
	}
	return true
}

// shouldAppend reports whether an entry is new among the uncommitted ones, and there is room for it. While a disk is
// slow, each resend would cost it another commit. While it hangs, the log would outgrow trailingLogs.
func (r *Raft) shouldAppend(entry []byte) bool {
	committed := max(r.raft.CommitIndex(), r.raft.AppliedIndex())
	last := r.raft.LastIndex()
	if last >= committed+r.cfg.trailingLogs()/2 {
		return false
	}

	for index := committed + 1; index <= last; index++ {
		if r.store.HasCommand(index, entry) {
			return false
		}
	}
	return true
}

// Up returns once this node's map has it as a peer with its current incarnation, address, zone and weight. It proposes
// peerUp as needed. Do not act on the map before that, because it may be older than the one that this node acted on
// before its restart.
//
// ErrStale means that another process runs under this ID with a higher incarnation. Up may also return ErrOldRelease.
func (r *Raft) Up(ctx context.Context) error {
	for {
		m, err := r.WaitFor(ctx, func(m *partition.Map) bool { return m.HasPeer(r.cfg.Self) })
		if err != nil {
			return err
		}

		p, _ := m.Peer(r.cfg.Self)
		hasZone := p.Zone == effectiveZone(m.Level, r.cfg.Zone, p.Zone)
		hasWeight := p.Weight == effectiveWeight(m.Level, r.cfg.Weight, p.Weight)
		switch {
		case p.Incarnation > r.cfg.Incarnation:
			return ErrStale
		case p.Incarnation == r.cfg.Incarnation && p.Address == r.cfg.Address && hasZone && hasWeight:
			return nil
		}

		if err := r.Propose(ctx, &peerUp{r.cfg.Address, r.cfg.Level, r.cfg.Zone, r.cfg.Weight}); err != nil {
			return err
		}
	}
}

// ChangeCopies proposes changes of primaries and in-sync sets ("copies" are replicas). Each change is validated on its
// own, and an invalid one leaves its row unchanged. Nil means that this node's map shows the outcome. An error means
// that ctx ended first. The outcome then becomes known with that of the next proposal.
func (r *Raft) ChangeCopies(ctx context.Context, changes []partition.Change) error {
	for batch := range slices.Chunk(changes, maxChanges) {
		var refusal Refusal
		if err := r.Propose(ctx, &changeReplicas{batch}); err != nil && !errors.As(err, &refusal) {
			return err
		}
	}
	return nil
}

// CloseStamp raises the closed timestamp to s, and returns once this node's map has it. An error means that ctx ended
// first, or that this node is not a peer.
func (r *Raft) CloseStamp(ctx context.Context, s partition.Stamp) error {
	return r.Propose(ctx, &closeTimestamp{s})
}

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
	// enqueueTimeout is how long a leader's Raft may take to accept an entry.
	enqueueTimeout = time.Second
	// resendInterval is how long after it was passed to a leader a command is sent again, in case that leader
	// still leads and has dropped it.
	resendInterval = time.Second
	// leaderRetryInterval is the pause before a leader is looked for again.
	leaderRetryInterval = 50 * time.Millisecond
)

var ErrClosed = errors.New("raft node closed")

// Propose sends the command to the current leader, again and again, until this node has applied it. It
// returns the Refusal if there was one. Then nothing was changed. See "Outcomes" in the package comment.
//
// One command is under way at a time, so that numbers are applied in order. Others wait. If ctx ends first,
// the error is partition.ErrUnavailable if the command certainly was not proposed, else partition.ErrUnknown.
// In the latter case, once the outcome of a later command is known, this one was carried out or is void.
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
	r.lastNumber++ // guarded by the turn
	entry, sent := seal(entry{h, kindOf(c), marshal(c), partition.ClientOf(ctx)}), false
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

// checkProposer refuses here what State.apply would refuse without a trace. A node proposes only as a peer, and
// nothing else before its PeerUp is applied. Otherwise a late copy of such a command could be carried out
// after its proposer was told of the refusal.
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

// awaitOutcome waits for the outcome, a change of leader, or the end of the pause. If ctx ends or this Raft is
// closed, it returns an error.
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

// sendToLeader gives the entry to the leader, here or on another node, and reports whether the leader seems to have
// it. It sets sent if a leader may have it. It follows one hint to another leader, and gives up when this
// node learns of one.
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
		leader, ok = resp.Leader, resp.Leader != 0 && resp.Leader != leader
	}
	return false
}

// enqueue gives an entry to this node's Raft if that leads. It does not wait for Raft's future. The future
// says nothing that the state does not say, and Raft never answers it if it stops.
func (r *Raft) enqueue(entry []byte) bool {
	if !r.isLeader() {
		return false
	}
	r.raft.Apply(entry, enqueueTimeout)
	return true
}

// Up returns once this node's map has it as a peer in its present incarnation, address, zone and weight. It
// proposes PeerUp as needed. Until then do not act on the map, as it may be older than the one that this node acted on
// before a restart. ErrStale means that another process runs under this id with a higher incarnation. Up may
// also return ErrOldRelease.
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

// ChangeCopies proposes changes of rows. Each is judged alone, and a void one leaves its row unchanged. Nil
// means that their outcome is known, and this node's map has it. An error means that ctx ended before. The
// outcome then becomes known with the outcome of the next proposal.
func (r *Raft) ChangeCopies(ctx context.Context, changes []partition.Change) error {
	for batch := range slices.Chunk(changes, maxChanges) {
		var refusal Refusal
		if err := r.Propose(ctx, &changeReplicas{batch}); err != nil && !errors.As(err, &refusal) {
			return err
		}
	}
	return nil
}

// CloseStamp stops all partitions from giving stamps up to this one, and returns once this node's map says
// so. An error means that ctx ended before, or that this node is not a peer.
func (r *Raft) CloseStamp(ctx context.Context, s partition.Stamp) error {
	return r.Propose(ctx, &closeTimestamp{s})
}

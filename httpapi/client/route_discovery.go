package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A watch, backup or restore may outlast all the nodes passed to New, so these operations also use the nodes listed in
// the partition map.

var errSkippedInsecure = errors.New("other nodes are skipped, because without TLS your token could be read in transit: " +
	"list them explicitly, or use https://")

// fork returns a session with private failover state, for one goroutine of a long-running operation.
func (s session) fork() session {
	parent := s.cluster
	s.cluster = newCluster(s.seedsAnd(nil)...)
	s.cluster.parent = parent
	s.toleratesUnknown = true
	s.hook = nil // the requests of a backup or restore are not the program's calls
	return s
}

// seedsAnd returns the nodes that were passed to New, followed by the members to which the token may be sent.
func (s session) seedsAnd(members []*member) (nodes []*node) {
	seeds := s.cluster.pool.seeds
	for _, address := range seeds {
		nodes = append(nodes, s.nodeAt(address))
	}
	for _, m := range members {
		if n := s.nodeAt(m.Address); n != nil && !hasAddress(seeds, m.Address) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// longRetrier returns the retrier for a forked session. All requests of a long-running operation may be retried, for
// the reasons in call_retry.go.
func (s session) longRetrier() *retrier {
	return s.newRetrier(&call{idempotent: true, wait: s.extraRetry, policy: longRunning})
}

// discover returns a session for a long-running operation, which can also fail over to the nodes listed in the
// partition map.
func (s session) discover(ctx context.Context) (session, error) {
	forked := s.fork()
	l, err := forked.readLayout(ctx, idleTimeout)
	if err == nil {
		forked.useMembers(l)
	}
	return forked, err
}

// useMembers makes a forked session fail over between the addresses passed to New and the members of l. The current
// node stays the same.
func (s session) useMembers(l *layout) {
	s.cluster.layout.Store(l)
	if l.cluster != "" {
		s.cluster.id.CompareAndSwap(nil, &l.cluster)
	}

	current := s.currentNode().node
	s.cluster.rotation.Store(new(s.seedsAnd(l.members)))
	s.cluster.turnTo(current)
}

// refreshMembers updates a forked session's nodes from the current node's partition map. On error, it keeps the known
// addresses.
func (s session) refreshMembers(ctx context.Context) {
	if l, err := s.currentNode().readMembers(ctx); err == nil {
		s.useMembers(l)
	}
}

// readMembers returns a recent partition map of the session's node. All watches of a Client reconnect together, and a map
// costs far more than a watch request, so they share one.
func (s session) readMembers(ctx context.Context) (*layout, error) {
	const timeout, maxAge = time.Second, time.Second
	n, w := s.node, newWaiter(ctx, timeout)
	waitCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := n.membersGate.enter(waitCtx, w); err != nil {
		return nil, err
	}
	defer n.membersGate.leave()

	// Without a matching ID, a map from before this call could belong to the node's previous cluster.
	l := n.lastMembers
	if l != nil && time.Since(l.read) < maxAge && (l.cluster == s.clusterID || (s.clusterID == anyCluster && l.read.After(w.since))) {
		return l, nil
	}

	l, err := s.readLayout(ctx, timeout)
	n.lastMembers = l
	return l, err
}

// recordProgress resets the retry state of a long-running operation. After a failure it also rereads the partition map,
// because restarted nodes may have new addresses.
func (r *retrier) recordProgress(ctx context.Context) {
	s := r.session
	if r.failures > 0 || s.cluster.layout.Load() == nil {
		s.refreshMembers(ctx)
	}

	r.failures = 0
	r.reason = nil
	r.notified = false
	r.misdirected = nil
}

// reportWait tells the caller why a long-running operation is held up.
func (s session) reportWait(reason error) {
	if s.waits != nil {
		s.waits(s.explainWait(reason))
	}
}

// explainWait adds to reason that some nodes are not tried, if that is so.
func (s session) explainWait(reason error) error {
	l := s.cluster.layout.Load()
	if l != nil && slices.ContainsFunc(l.members, func(m *member) bool { return s.nodeAt(m.Address) == nil }) {
		return fmt.Errorf("%w; %w", reason, errSkippedInsecure)
	}
	return reason
}

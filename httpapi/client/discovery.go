package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A watch, a backup and a restore may outlast all nodes that the Client was given. So they also use the nodes that they
// discover in the ring.

var errSkippedInsecure = errors.New("other nodes are not asked, since without TLS your token could be read on the way: name them, too, or use https://")

// fork returns a session with a cluster of its own, for one goroutine of a long-running operation.
func (s session) fork() session {
	parent := s.cluster
	s.cluster = newCluster(s.seedsAnd(nil)...)
	s.cluster.parent = parent
	s.toleratesDoubt = true
	return s
}

// seedsAnd returns the nodes that were passed to New, and those members that may get the token.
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

// longRetrier returns the retrier of a fork. A long-running operation may repeat each of its requests: see retry.go.
func (s session) longRetrier() *retrier {
	return s.newRetrier(&call{idempotent: true, wait: s.extraRetry, policy: longRunning})
}

// discover returns a fork that knows the ring.
func (s session) discover(ctx context.Context) (session, error) {
	forked := s.fork()
	l, err := forked.readLayout(ctx, idleTimeout)
	if err == nil {
		forked.useMembers(l)
	}
	return forked, err
}

// useMembers makes a fork rotate through the members of l, besides the seeds. It stays at its current node.
func (s session) useMembers(l *layout) {
	s.cluster.layout.Store(l)
	if l.cluster != "" {
		s.cluster.id.CompareAndSwap(nil, &l.cluster)
	}

	current := s.currentNode().node
	s.cluster.rotation.Store(new(s.seedsAnd(l.members)))
	s.cluster.turnTo(current)
}

// refreshMembers reads the ring at the current node of a fork. If that fails, the known addresses stay.
func (s session) refreshMembers(ctx context.Context) {
	if l, err := s.currentNode().readLayout(ctx, time.Second); err == nil {
		s.useMembers(l)
	}
}

// recordProgress records that the current node of a fork works. After a failure it also reads the ring again, because
// nodes that have restarted may have new addresses.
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
	if s.waits == nil {
		return
	}
	l := s.cluster.layout.Load()
	if l != nil && slices.ContainsFunc(l.members, func(m *member) bool { return s.nodeAt(m.Address) == nil }) {
		reason = fmt.Errorf("%w; %w", reason, errSkippedInsecure)
	}
	s.waits(reason)
}

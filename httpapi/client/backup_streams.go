package client

import (
	"context"
	"sync"
	"time"

	"pipelinedht/httpapi/errcode"
)

const (
	// streamsPerPrimary is how many requests Backup and Restore keep open at a primary, so that it stays busy
	// while one of them waits for the disk or the client.
	streamsPerPrimary = 2
	// maxStreams limits the open requests to all primaries together, which bounds memory and temporary files.
	maxStreams = 16
)

// streamPlan spreads a backup or restore over the primaries. It is not kept up to date: any node serves any partition,
// so a change only costs a hop.
type streamPlan struct {
	*layout
	session    session           // the forked session that read the layout
	partitions map[*member][]int // the partitions of each primary
	lastLoss   uint64            // like layout.lostAt, but refreshLastLoss can update it
}

func (s session) planStreams(ctx context.Context) (*streamPlan, error) {
	forked, err := s.discover(ctx)
	if err != nil {
		return nil, err
	}

	forked.waits = throttle(s.waits)
	l := forked.cluster.layout.Load()
	plan := &streamPlan{layout: l, session: forked, partitions: make(map[*member][]int), lastLoss: l.lostAt}
	if len(plan.primaries) == 0 {
		return nil, &Error{Request: "GET " + ringPath, Err: errNoNode}
	}

	for p := range plan.primaries {
		primary := plan.primaries[p].Load()
		plan.partitions[primary] = append(plan.partitions[primary], p)
	}
	s.probeMembers(ctx, plan.layout)
	return plan, nil
}

// newStream returns the retrier for one goroutine. The retrier starts at the given member, unless that member is nil or
// unusable.
func (plan *streamPlan) newStream(first *member) *retrier {
	forked := plan.session.fork()
	forked.cluster.id.Store(plan.session.cluster.id.Load())
	forked.useMembers(plan.layout)
	forked.cluster.turn.Store(plan.session.cluster.turn.Load())
	if first != nil && first.usable.Load() {
		forked.cluster.turnTo(forked.nodeAt(first.Address))
	}
	return forked.longRetrier()
}

// refreshLastLoss reads again when an operator last gave up data.
func (plan *streamPlan) refreshLastLoss(ctx context.Context) error {
	return plan.newStream(nil).run(ctx, func(ctx context.Context, node *attempt) error {
		l, err := node.readLayout(ctx, retryTimeout)
		if err == nil && l.cluster == plan.cluster {
			plan.lastLoss = max(plan.lastLoss, l.lostAt)
		}
		return err
	})
}

// hasLeft reports whether the cluster is a single node that has left another cluster. Only /readyz distinguishes such a
// node from a standalone node. Behind a load balancer a different node may respond, so hasLeft retries until it reaches
// the right one.
func (plan *streamPlan) hasLeft(ctx context.Context) (left bool, err error) {
	if len(plan.partitions) > 1 {
		return false, nil
	}

	err = plan.newStream(plan.primaries[0].Load()).run(ctx, func(ctx context.Context, node *attempt) error {
		cluster, err := node.probeReady(ctx, lookupTimeout)
		switch cluster {
		case plan.cluster, anyCluster:
			left = hasCode(err, errcode.LeftCluster)
			return nil
		case "":
			return err
		}
		return &Error{Request: "GET /readyz", Err: errClusterChanged}
	})
	return left, err
}

// throttle rate-limits a Client.Waits callback to one call per idleTimeout, and makes it safe for concurrent use. The
// goroutines of a backup or restore are mostly blocked for the same reason.
func throttle(waits func(error)) func(error) {
	if waits == nil {
		return nil
	}

	var mu sync.Mutex
	var last time.Time
	return func(err error) {
		mu.Lock()
		defer mu.Unlock()
		if time.Since(last) >= idleTimeout {
			last = time.Now()
			waits(err)
		}
	}
}

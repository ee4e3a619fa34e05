package node

import (
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/host"
)

// pauseClocks returns the clocks that the node uses to detect process pauses. Only testing_faulty_clocks.go replaces it.
var pauseClocks = (*Node).allClocks

func (n *Node) allClocks() []func() time.Duration {
	wall := func() time.Duration { return time.Duration(n.cfg.RawWallClock().UnixNano()) }
	ttl := &ttlStopwatch{node: n}
	return []func() time.Duration{n.cfg.MonotonicClock, wall, ttl.read}
}

// watchPauses starts to watch for long pauses, until the node stops.
func (n *Node) watchPauses() *clock.PauseWatch {
	clocks := pauseClocks(n)
	if failpoint.On(failpoint.IgnorePauses) {
		clocks = nil
	}

	watch := clock.NewPauseWatch(n.log, clocks...)
	n.wg.Go(func() { watch.Run(n.ctx) })
	return watch
}

// ttlStopwatch measures elapsed time on the TTL clock, the cluster-wide clock by which values expire. Each cluster has
// its own, so the jump at a join or leave is ignored.
type ttlStopwatch struct {
	node    *Node
	host    *host.Host // the host that gave the last reading
	last    time.Duration
	elapsed time.Duration
}

func (s *ttlStopwatch) read() time.Duration {
	h := s.node.membership().Host()
	if h == nil {
		return s.elapsed
	}
	micros, err := h.TTLTime()
	if err != nil {
		return s.elapsed
	}

	now := time.Duration(micros) * time.Microsecond
	if h == s.host {
		s.elapsed += now - s.last
	}
	s.host = h
	s.last = now
	return s.elapsed
}

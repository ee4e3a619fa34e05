package health

import "time"

// Follower describes what the primary of one partition is waiting for from a peer.
type Follower struct {
	TermStart    Instant       // start of the primary's term; earlier waiting does not count
	AckedAt      Instant       // when the peer last acknowledged anything, in any partition
	UnackedSince Instant       // start of the wait for the next Ack; zero if all entries are acknowledged
	WaitingSince Instant       // start of the wait for any kind of response; zero if none is outstanding
	Transit      time.Duration // how long a slow network may need for the bytes in flight
}

// CheckFollower returns the reason to drop the peer's replica from a partition, or OK if the primary should keep
// waiting.
//
// Slow acknowledgements alone are no reason. They indicate a backlog, and under load the other replicas have one too.
func (p *Peer) CheckFollower(f Follower, now Instant) Reason {
	if reason := p.Liveness(now); reason != OK {
		return reason
	}

	thresholds := &p.monitor.thresholds
	since := func(t Instant) time.Duration { return p.monitor.awakeSince(max(t, f.TermStart), now) }
	timedOut := func(t Instant) bool {
		// Ignore time in which this node's disk was stuck too, since dropping the peer would not have helped.
		waited := since(max(t, p.monitor.disk.stuckAt))
		return waited > thresholds.AckTimeout+f.Transit && p.isAtFault(t, now)
	}

	switch {
	case since(max(p.grantedAt, f.AckedAt)) > thresholds.SuspectTimeout:
		// The lease is about to expire, and reads would stop.
		return NoLease
	case since(p.grantedAt) > 2*thresholds.SuspectTimeout:
		// The peer still acknowledges entries, so its lease grants get twice the timeout. Reads cannot wait any longer.
		return NoLease
	case p.isBlackholed(now):
		// The next large entry would never arrive, and all writes behind it would wait.
		return DataBlackholed
	case timedOut(f.UnackedSince):
		// A peer may respond to every Query and still receive no entries.
		return AckTimeout
	case p.isStuckAlone(now) && !p.IsSlow():
		// The peer reports a stuck disk itself, so do not wait for AckTimeout. Slow peers are exempt for two reasons. A
		// slow disk looks stuck whenever a batch needs several fsyncs, as for a new WAL. And a slow replica is still in
		// the in-sync set only if the partition needs it.
		return DiskStuck
	case timedOut(f.WaitingSince):
		// A query or a fetch has no response, which holds up a recovery.
		return AckTimeout
	}
	return OK
}

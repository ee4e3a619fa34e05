package health

import "time"

// Follower describes what the primary of one partition is waiting for from a peer.
type Follower struct {
	TermStart    Instant       // nothing counts from before the primary's term
	AckedAt      Instant       // when the peer last acknowledged anything, of any partition
	UnackedSince Instant       // since when it has entries and acknowledges none; zero if everything is acknowledged
	WaitingSince Instant       // since when a response of any kind is outstanding; zero if none is
	Transit      time.Duration // how long a slow network may need for the bytes in flight
}

// CheckFollower returns why a partition should go on without its replica on the peer; OK if it should wait.
//
// A slow acknowledgement alone is no reason: it means a queue, and under load the other replicas have one just as long.
func (p *Peer) CheckFollower(f Follower, now Instant) Reason {
	if reason := p.Liveness(now); reason != OK {
		return reason
	}

	thresholds := &p.monitor.thresholds
	since := func(t Instant) time.Duration { return p.monitor.awakeSince(max(t, f.TermStart), now) }
	timedOut := func(t Instant) bool {
		waited := since(max(t, p.monitor.disk.stuckAt)) // while this node's disk hangs too, a drop would gain nothing
		return waited > thresholds.AckTimeout+f.Transit && p.isToBlame(t, now)
	}

	switch {
	case since(max(p.grantedAt, f.AckedAt)) > thresholds.SuspectTimeout:
		// The lease is about to expire, and reads would stop.
		return NoLease
	case since(p.grantedAt) > 2*thresholds.SuspectTimeout:
		// Acknowledgements show that the peer works, so its grants may be late. But reads cannot wait for ever.
		return NoLease
	case p.isBlackholed(now):
		// The next large entry would never arrive, and all writes behind it would wait.
		return DataBlackholed
	case timedOut(f.UnackedSince):
		// It may respond to every query and still get no entry.
		return AckTimeout
	case p.isStuckAlone(now) && !p.IsSlow():
		// The peer reports it, so there is no need to wait for AckTimeout. But a slow disk seems stuck whenever a batch takes
		// several fsyncs, as for a new WAL, and if its replica is still in sync, the partition needs it.
		return DiskStuck
	case timedOut(f.WaitingSince):
		// A query or a fetch has no response, which holds up a recovery.
		return AckTimeout
	}
	return OK
}

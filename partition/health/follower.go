package health

import "time"

// Follower is what the primary of one partition waits for from a peer.
type Follower struct {
	TermStart    Instant       // no silence counts before the primary's term began
	AckedAt      Instant       // when the peer last acknowledged anything, of any partition
	UnackedSince Instant       // since when it has entries and acknowledges none; zero if everything is acknowledged
	WaitingSince Instant       // since when any response is missing; zero if none is
	Transit      time.Duration // that a slow network may need for the bytes under way
}

// CheckFollower returns why a partition should go on without its replica on the peer; OK if it should wait.
//
// A slow acknowledgement alone is no reason. There is a queue, and under load the other replicas would have one just
// as long.
func (p *Peer) CheckFollower(f Follower, now Instant) Reason {
	if reason := p.Liveness(now); reason != OK {
		return reason
	}
	limits := &p.monitor.limits
	since := func(t Instant) time.Duration { return p.monitor.awakeSince(max(t, f.TermStart), now) }
	timedOut := func(t Instant) bool { return since(t) > limits.AckTimeout+f.Transit && p.misses(t, now) }
	switch {
	case since(max(p.grantedAt, f.AckedAt)) > limits.SuspectTimeout:
		// The lease is about to run out, and reads would stop.
		return NoLease
	case since(p.grantedAt) > 2*limits.SuspectTimeout:
		// Acknowledgements show that the peer works, so its grants may be late. But reads cannot wait for ever.
		return NoLease
	case p.isBlackholed(now):
		// The next large entry would never arrive, and all writes behind it would wait.
		return DataBlackholed
	case timedOut(f.UnackedSince):
		// It may respond to every query and still get no entry.
		return AckTimeout
	case f.WaitingSince != 0 && p.stuck && since(max(f.WaitingSince, f.AckedAt)) > limits.SuspectTimeout:
		// It says so itself, so there is no need to wait for AckTimeout.
		return DiskStuck
	case timedOut(f.WaitingSince):
		// A query or a fetch has no response, which holds up a recovery.
		return AckTimeout
	}
	return OK
}

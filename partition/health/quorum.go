package health

import "time"

const (
	// ElectionTimeout is longer than it takes to elect a Raft leader, even if some rounds fail.
	ElectionTimeout = 3 * time.Second
	// CutOffTimeout is longer than a leader takes to find a node that has come back at another address.
	CutOffTimeout = 10 * time.Second
)

// QuorumVerdict says why a node has no Raft leader.
type QuorumVerdict uint8

const (
	Undecided  QuorumVerdict = iota // an election may still succeed
	QuorumLost                      // too few voters respond
	CutOff                          // enough voters respond, but no leader reaches this node
)

// QuorumDetector detects quorum loss, during one period without a Raft leader.
type QuorumDetector struct {
	leaderlessSince time.Time
	respondingSince time.Time // when a quorum began to respond; zero if none responds
}

// NewQuorumDetector returns the detector for a node that has just lost its leader, or has just started.
func NewQuorumDetector(now time.Time) *QuorumDetector { return &QuorumDetector{leaderlessSince: now} }

// Observe records whether a quorum of the voters responded to a poll, and returns the verdict.
func (d *QuorumDetector) Observe(quorumResponds bool, now time.Time) QuorumVerdict {
	if !quorumResponds {
		d.respondingSince = time.Time{}
	} else if d.respondingSince.IsZero() {
		d.respondingSince = now
	}

	switch {
	case now.Sub(d.leaderlessSince) < ElectionTimeout:
		return Undecided
	case !quorumResponds:
		return QuorumLost
	case now.Sub(d.respondingSince) >= CutOffTimeout:
		return CutOff
	}
	return Undecided
}

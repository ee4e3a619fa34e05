package health

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// Thresholds of the Raft leader. No lease depends on them, so they are measured with package time.
const (
	// DownTimeout is how long a previously responsive peer may go without responding before it is marked down.
	DownTimeout = 3 * time.Second
	// UrgentDownTimeout replaces DownTimeout if a partition is blocked until the peer is marked down.
	UrgentDownTimeout = time.Second
	// BackWithin is how recent a response must be for a peer to be marked up again.
	BackWithin = time.Second
	// StuckLogTimeout is how long a peer's Raft log may lag without progress before its responses are ignored. This
	// detects an MTU black hole, which passes heartbeats but drops entries. The affected node sees no map changes and
	// cannot hand its partitions over, so it must be marked down for other nodes to take them.
	StuckLogTimeout = 8 * time.Second
	// StartGrace is how long a newly started leader waits before it marks down a peer that has never responded. The
	// peer may be starting at the same time.
	StartGrace = 10 * time.Second
)

// RaftFollower is the Raft leader's failure detector for one peer.
type RaftFollower struct {
	since     time.Time     // only responses after this count
	grace     time.Duration // time allowed for startup, if the peer has never responded
	lastIndex uint64        // last index of the peer's Raft log
	movedAt   time.Time     // when the peer's log last advanced or was up to date
}

// NewRaftFollower starts to monitor a peer. silence is how long the peer has already been unresponsive.
func NewRaftFollower(silence, grace time.Duration, now time.Time) *RaftFollower {
	return &RaftFollower{since: now.Add(-silence), grace: grace, movedAt: now}
}

// Observe returns how long the peer has been unresponsive, given the time of its last response and the last indexes of
// its Raft log and the leader's. Responses do not count once the peer's log has been stuck for StuckLogTimeout.
func (f *RaftFollower) Observe(respondedAt time.Time, lastIndex, leaderIndex uint64, now time.Time) Contact {
	if lastIndex != f.lastIndex || lastIndex >= leaderIndex {
		f.lastIndex = lastIndex
		f.movedAt = now
	}

	if !respondedAt.After(f.since) {
		return Contact{Silence: now.Sub(f.since), Grace: f.grace}
	}
	if now.Sub(f.movedAt) > StuckLogTimeout && f.movedAt.Before(respondedAt) {
		respondedAt = f.movedAt
	}
	return Contact{Heard: true, Silence: now.Sub(respondedAt)}
}

// Contact is what the Raft leader knows of one peer.
type Contact struct {
	Heard   bool
	Silence time.Duration // time since the last response, or since monitoring began
	Grace   time.Duration // time allowed for startup, if the peer has never responded
}

// HeardWithin reports whether the peer has responded less than d ago.
func (c Contact) HeardWithin(d time.Duration) bool { return c.Heard && c.Silence < d }

// SilentFor reports whether the peer has been unresponsive for d, and its startup grace period is over.
func (c Contact) SilentFor(d time.Duration) bool { return c.Silence >= max(d, c.Grace) }

// IsBack reports whether a peer that is down must be marked as up again.
func (c Contact) IsBack() bool { return c.HeardWithin(BackWithin) }

// IsDown reports whether peer id must be marked down. silent lists all peers that have been unresponsive for
// UrgentDownTimeout.
func (c Contact) IsDown(m *partition.Map, id partition.NodeID, silent []partition.NodeID) bool {
	if c.SilentFor(DownTimeout) {
		return true
	}
	return c.SilentFor(UrgentDownTimeout) && (blocksRepair(m, id) || blocksDrop(m, id, silent))
}

// blocksRepair reports whether a partition with too few in-sync replicas is waiting for the peer, which is in its
// target but out of sync. In that case the primary suspects the peer too. The partition's writes wait for a replacement
// replica, which is only placed once the peer is marked down.
func blocksRepair(m *partition.Map, id partition.NodeID) bool {
	return slices.ContainsFunc(m.Rows, func(r partition.Row) bool {
		return r.IsShort() && slices.Contains(r.Target, id) && !slices.Contains(r.InSync, id)
	})
}

// blocksDrop reports whether the peer is in an in-sync set that would shrink to one failure domain without the
// unresponsive peers. The remaining replicas may not make that change on their own, so they wait for the peer to be
// marked down.
func blocksDrop(m *partition.Map, id partition.NodeID, silent []partition.NodeID) bool {
	return slices.ContainsFunc(m.Rows, func(r partition.Row) bool {
		if !slices.Contains(r.InSync, id) {
			return false
		}
		rest := slices.DeleteFunc(spread.Up(m, r.InSync, 0), func(id partition.NodeID) bool { return slices.Contains(silent, id) })
		return spread.Of(m, rest) < spread.Required(m, &r, 0)
	})
}

package health

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// Thresholds of the Raft leader. No lease depends on them, so they are measured with package time.
const (
	// DownTimeout is how long a peer that has been heard may go without a response before it is marked down.
	DownTimeout = 3 * time.Second
	// UrgentDownTimeout is the same for a peer that blocks a partition until it is marked down.
	UrgentDownTimeout = time.Second
	// BackWithin is how recent a response must be for a peer to be marked up again.
	BackWithin = time.Second
	// StuckLogTimeout is how long a peer's Raft log may lag without progress. After that its responses no longer
	// count. An MTU black hole passes heartbeats and loses entries. A node behind one does not see the map change, so
	// it cannot even hand its partitions over. The others take them once it is marked down.
	StuckLogTimeout = 8 * time.Second
	// StartGrace is how long after its own start a leader does not mark a peer down that it has never heard.
	// Such a peer may be starting at the same time.
	StartGrace = 10 * time.Second
)

// RaftFollower is the Raft leader's failure detector for one peer.
type RaftFollower struct {
	since     time.Time     // only responses after this count
	grace     time.Duration // see Contact.Grace
	lastIndex uint64        // of its log
	movedAt   time.Time     // when its log last got an entry, or was complete
}

// NewRaftFollower starts to monitor a peer that has already been silent for silence.
func NewRaftFollower(silence, grace time.Duration, now time.Time) *RaftFollower {
	return &RaftFollower{since: now.Add(-silence), grace: grace, movedAt: now}
}

// Observe takes the time of the peer's last response, and the last indexes of its log and of the leader's.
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
	Silence time.Duration // since it was last heard, or since the leader began to monitor it
	Grace   time.Duration // how long it may be starting, if it was not heard
}

// HeardWithin reports whether the peer has responded less than d ago.
func (c Contact) HeardWithin(d time.Duration) bool { return c.Heard && c.Silence < d }

// SilentFor reports whether the peer has been silent for d, and not because it is starting.
func (c Contact) SilentFor(d time.Duration) bool { return c.Silence >= max(d, c.Grace) }

// IsBack reports whether a peer that is down must be marked as up again.
func (c Contact) IsBack() bool { return c.HeardWithin(BackWithin) }

// IsDown reports whether peer id must be marked down. silent are all peers that have been silent for
// UrgentDownTimeout.
func (c Contact) IsDown(m *partition.Map, id partition.NodeID, silent []partition.NodeID) bool {
	if c.SilentFor(DownTimeout) {
		return true
	}
	return c.SilentFor(UrgentDownTimeout) && (blocksRepair(m, id) || blocksDrop(m, id, silent))
}

// blocksRepair reports whether a partition is below its minimum in sync, and the peer is in its target but not in
// sync. So the primary suspects it, too. Writes then wait for a replica on another node, which is only placed once the
// peer is down.
func blocksRepair(m *partition.Map, id partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(r partition.Row) bool {
		return r.IsShort() && slices.Contains(r.Target, id) && !slices.Contains(r.InSync, id)
	})
}

// blocksDrop reports whether the peer is in an in-sync set that would shrink to one failure domain without the
// silent peers. The other replicas may not decide that alone, so they wait.
func blocksDrop(m *partition.Map, id partition.NodeID, silent []partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(r partition.Row) bool {
		if !slices.Contains(r.InSync, id) {
			return false
		}
		rest := slices.DeleteFunc(spread.Up(m, r.InSync, 0), func(id partition.NodeID) bool { return slices.Contains(silent, id) })
		return spread.Of(m, rest) < spread.Required(m, &r, 0)
	})
}

package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Config configures a Node. The defaults given here are those of DefaultConfig.
//
// Durations, and the argument now of the Node's methods, are on the caller's monotonic clock. It must keep running
// while the process is stopped or the machine sleeps (CLOCK_BOOTTIME).
type Config struct {
	Self        partition.NodeID
	Incarnation partition.Incarnation

	// HeartbeatInterval is the time between a primary's heartbeats: 250 ms.
	HeartbeatInterval time.Duration
	// LeaseDuration is how long a grant lets a primary read, counted from when it sent the heartbeat: 1.2 s.
	LeaseDuration time.Duration
	// TakeoverDelay is how long a follower must wait after its primary's last heartbeat before it may take over: 1.6 s.
	TakeoverDelay time.Duration
	// TakeoverStagger is the time between the takeover attempts of a partition's followers: 200 ms.
	TakeoverStagger time.Duration
	health.Thresholds
	// ProbeBytes is the size of a path probe, which tests whether large messages reach a peer. It must exceed any
	// network's packet size: 10 KiB.
	ProbeBytes int

	// ResendInterval is how long a message goes without a response before it is resent: 500 ms.
	ResendInterval time.Duration
	// MinNetworkRate is the bandwidth to each peer that timeouts allow for, in bytes per second: 512 KiB.
	MinNetworkRate int
	// MaxInflightBytes limits the unacknowledged entries to one peer. One message may exceed it: 8 MiB.
	MaxInflightBytes int
	// LargeEntry is the size at which an entry is sent in its own message, on the Bulk lane: 128 KiB.
	LargeEntry int
	// LogTailBytes limits the in-memory log tail, in which a primary keeps one partition's committed entries for
	// learners: 256 KiB. The limit is higher during a transfer.
	LogTailBytes int
	// MaxTransfers limits the concurrent transfers from this node: 4.
	MaxTransfers int

	// LogRecords is how many records each log keeps, however old: 256.
	LogRecords int
	// LogRetention is how long a log keeps records in excess of LogRecords: 2 s.
	LogRetention time.Duration
	// ChangefeedRetention is how long a log keeps records while the cluster has changefeeds: 3 min.
	ChangefeedRetention time.Duration
	// MaxChangefeedRecords limits the records kept for changefeeds in all logs of the node: 1 M, about 100 MB.
	MaxChangefeedRecords int

	// Tombstones is the largest cluster size at which deletes always leave tombstones. Larger clusters write tombstones
	// only while a peer is importing.
	Tombstones int
	// Time estimates the cluster-wide TTL clock at startup, based on the wall clock. It is used only if no peer knows
	// the time; see ttl_clock.go.
	Time partition.Time
}

// DefaultConfig returns the settings for a cluster on one site.
//
// The timeouts depend on each other:
//
//   - LeaseDuration is below TakeoverDelay by more than two clocks can drift apart in that time. That must also hold
//     across releases, since they run side by side in a rolling upgrade.
//   - SuspectTimeout is below LeaseDuration, so that a failed follower is dropped before reads stop.
//   - Raft should have a new leader within TakeoverDelay. If the failed node was the Raft leader, the election may
//     take longer, and the takeover waits for it: see the timeouts in package fsm.
func DefaultConfig(self partition.NodeID, inc partition.Incarnation) Config {
	return Config{
		Self: self, Incarnation: inc,
		HeartbeatInterval:    250 * time.Millisecond,
		LeaseDuration:        1200 * time.Millisecond,
		TakeoverDelay:        1600 * time.Millisecond,
		Thresholds:           health.DefaultThresholds(),
		ProbeBytes:           10 << 10,
		MinNetworkRate:       512 << 10,
		ResendInterval:       500 * time.Millisecond,
		TakeoverStagger:      200 * time.Millisecond,
		LogTailBytes:         256 << 10,
		MaxInflightBytes:     8 << 20,
		LargeEntry:           defaultLargeEntry,
		LogRecords:           256,
		LogRetention:         2 * time.Second,
		ChangefeedRetention:  3 * time.Minute,
		MaxChangefeedRecords: 1 << 20,
		MaxTransfers:         4,
	}
}

// newLogRecords returns the minimum number of log records that a transfer gives a new replica, if available.
//
// The replica needs no older records to catch up if it later falls behind. If it becomes primary, it also needs none to
// deduplicate in-flight writes, because broadcastCommits keeps their Op.MadeAfter recent.
func (c *Config) newLogRecords() partition.Seq { return partition.Seq(c.LogRecords / 8) }

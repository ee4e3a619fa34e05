package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Config of a Node; see Normal. The caller passes the reading of a clock as now, and all durations are on
// that clock. It must go on while the process is stopped or the machine sleeps (CLOCK_BOOTTIME).
type Config struct {
	Self              partition.NodeID
	Incarnation       partition.Incarnation
	HeartbeatInterval time.Duration // between beacons; 250 ms
	LeaseDuration     time.Duration // how long a grant lets its receiver read, from the beacon's sending; 1.2 s
	// TakeoverDelay is the take-over time: how long after the last beacon of its primary a backup must not take
	// over; 1.6 s.
	TakeoverDelay time.Duration
	health.Thresholds
	ProbeBytes           int           // of a probe: more than any network sends as one packet; 10 KiB
	MinNetworkRate       int           // bytes a second that a slow network carries to each node; 512 KiB
	ResendInterval       time.Duration // before something unanswered is sent again; 500 ms
	TakeoverStagger      time.Duration // between the copies that may take over; 200 ms
	WindowBytes          int           // of committed entries for learners, a partition; more in a transfer; 256 KiB
	MaxInflightBytes     int           // of entries sent to a node and not acknowledged, and one message more; 8 MiB
	LargeEntry           int           // an entry of at least this size travels alone, on the Bulk lane; 128 KiB
	LogRecords           int           // kept in each copy's log; 256
	LogRetention         time.Duration // records that are younger are kept as well; 2 s
	ChangefeedRetention  time.Duration // while there are feeds, records that are younger are kept as well; 3 min
	MaxChangefeedRecords int           // but no more than this in all logs of the node; 1 M, about 100 MB
	MaxTransfers         int           // under way at once from this node; 4
	Tombstones           int           // deletes leave tombstones with at most so many peers, and during imports
	// Time is the cluster's time at the start according to the machine's time of day; see ttlClock.
	Time partition.Time
}

// DefaultConfig returns the settings for a cluster on one site.
//
// These times depend on each other. Lease is below Promise by more than two clocks can drift apart in that
// time. That must also hold between two releases, since nodes of both work together during a rolling restart.
// Silence is below Lease, so that a lost backup is dropped before reads stop. Raft should have a new leader
// before Promise has passed. If the dead node was the Raft leader, the election may take longer, and the
// take-over waits for it: see the time-outs in fsm/raft.go.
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
		WindowBytes:          256 << 10,
		MaxInflightBytes:     8 << 20,
		LargeEntry:           defaultLargeEntry,
		LogRecords:           256,
		LogRetention:         2 * time.Second,
		ChangefeedRetention:  3 * time.Minute,
		MaxChangefeedRecords: 1 << 20,
		MaxTransfers:         4,
	}
}

// newLogRecords is the least number of records with which a copy's log begins, if there are as many. A copy
// that falls behind later needs no older ones. A write that is on its way when the new copy becomes primary
// does not need them either, because its node knows the partition's commit sequence to within half as many
// entries (broadcastCommits).
func (c *Config) newLogRecords() partition.Seq { return partition.Seq(c.LogRecords / 8) }

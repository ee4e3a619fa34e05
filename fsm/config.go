package fsm

import (
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
)

// Raft's timeouts and limits.
const (
	// heartbeatTimeout is how long a follower waits for the leader before it starts an election. Raft adds random
	// jitter of up to the same duration. A partition's takeover delay (1.6 s) is usually longer, so an election does
	// not delay a failover.
	heartbeatTimeout = 800 * time.Millisecond
	electionTimeout  = 800 * time.Millisecond
	// leaderLeaseTimeout is how long a leader continues without a quorum before it steps down.
	leaderLeaseTimeout = 600 * time.Millisecond
	// An idle leader sends its commit index, and checks for lagging followers, every one to two commitTimeouts. The
	// interval can be long, because announceCommits sends each new commit index immediately.
	commitTimeout = 500 * time.Millisecond
	// A node takes a snapshot after applying between snapshotThreshold/2 and snapshotThreshold bytes of commands (see
	// resetSnapshotBudget). Each command is charged an extra entryOverhead bytes, so 256 small commands also trigger a
	// snapshot.
	snapshotThreshold = 4 << 20
	entryOverhead     = 16 << 10
	// trailingLogs is how many entries are kept after a snapshot. It must exceed the number of entries that a leader
	// can append while cut off (see bug 697 in package raftfix). Lagging followers alone would not need so many,
	// because a snapshot is only as large as a dozen changeReplicas entries.
	trailingLogs = 128
)

// Config configures a Raft node, which serves one membership of a node in one cluster. Self and Dir are never reused
// for another membership. All fields are required unless their comment says otherwise.
type Config struct {
	Cluster partition.ClusterID
	// Self is this node's ID in the cluster, and its Raft server ID.
	Self partition.NodeID
	// Incarnation identifies this start of the node. It must be higher than in every earlier start with the same ID.
	Incarnation partition.Incarnation
	// Name and Address are published in the map, by the bootstrap or by Up. So are Level, Zone and Weight.
	Name, Address string
	// Level is the feature level of this node's release.
	Level partition.Level
	// Zone is optional. With "", the node keeps the zone that it has in the map, if any.
	Zone string
	// Weight is 1 to partition.MaxWeight. With 0, the node keeps the weight that it has in the map, initially 1.
	Weight int

	// Dir holds Raft's log, vote and snapshot. It is created if it is missing. "" keeps them in memory.
	Dir string
	// AppliedVersion is a ring version that this node is known to have applied before it restarted, or 0. If the cluster
	// has lost that map, the node reports a divergence instead of adopting the leader's log.
	AppliedVersion partition.RingVersion
	// Bootstrap, if not nil, makes this node bootstrap a new cluster with these settings. It is ignored if Dir already
	// has a Raft state.
	Bootstrap *partition.Settings
	// Timestamp is the closed timestamp of the first map, so all writes in the new cluster get higher timestamps. It is
	// used only with Bootstrap.
	Timestamp partition.Timestamp
	// Recovery is the first map's Recovery, or nil. It is used only with Bootstrap.
	Recovery *partition.Recovery

	// Streams carries Raft's own traffic. A server's address is its ID, formatted by NodeID.String. Close closes
	// Streams, and with it all open streams.
	Streams raft.StreamLayer
	// Caller sends RPCs to HandleCall on other nodes.
	Caller Caller

	// ReplaceAfter is how long a peer may be down before its replicas are placed on other nodes. The map's
	// Settings.ReplaceAfter overrides it.
	ReplaceAfter time.Duration
	// Fatal is called when the log cannot be written or read. It should exit the process. If it returns, the node
	// applies no more entries.
	Fatal  func(error)
	Logger *slog.Logger

	// WrapCommit is optional. Simulations use it to delay or fail writes. See raftfix.Store. In a test binary, setting
	// it also omits the real fsyncs.
	WrapCommit func(commit func() error) error
	// ShortLog is for simulations. It makes the node take a snapshot after each command, and keep only a few entries.
	ShortLog bool
}

func (cfg *Config) trailingLogs() uint64 {
	if cfg.ShortLog {
		return 8
	}
	return trailingLogs
}

func (cfg *Config) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = serverID(cfg.Self)
	c.HeartbeatTimeout = heartbeatTimeout
	c.ElectionTimeout = electionTimeout
	c.LeaderLeaseTimeout = leaderLeaseTimeout
	c.CommitTimeout = commitTimeout
	c.TrailingLogs = cfg.trailingLogs()
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.Logger = raftfix.NewLogger(cfg.Logger)
	return c
}

// serverID returns a node's ID in Raft's configuration, which is also its address there.
func serverID(n partition.NodeID) raft.ServerID { return raft.ServerID(n.String()) }

package fsm

import (
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/fsm/raftfix"
	"pipelinedht/partition"
)

// Raft's own time-outs and bounds.
const (
	// heartbeatTimeout is the silence after which a follower stands for election. It waits up to as long
	// again, which spreads the candidates. A copy's promise to a silent primary (1.6 s) usually lasts longer,
	// so this does not delay a failover.
	heartbeatTimeout = 800 * time.Millisecond
	electionTimeout  = 800 * time.Millisecond
	// leaderLeaseTimeout is how long a leader goes on without a majority before it steps down.
	leaderLeaseTimeout = 600 * time.Millisecond
	// commitTimeout, up to twice, is how often an idle leader tells its followers what is committed, though
	// announce already has, and checks whether one lacks an entry.
	commitTimeout = 500 * time.Millisecond
	// A node takes a snapshot when the commands since the last one have snapshotThreshold together, or between
	// half of it and all (see resetSnapshotBudget). Each counts for entryOverhead more, so 256 small ones are enough.
	snapshotThreshold = 4 << 20
	entryOverhead     = 16 << 10
	// trailingLogs stay in the log behind a snapshot, for followers that lag. For them fewer would do, because
	// a snapshot is as large as a dozen entries that change copies. But a leader that was cut off must not
	// have appended as many (see fault 697 in the comment of package raftfix).
	trailingLogs = 128
)

// Config is the configuration of a Raft node. One Raft is one membership of a node in one cluster. Its id and
// its directory are never used for another. All fields are needed unless they say otherwise.
type Config struct {
	Cluster partition.ClusterID
	// Self is this node's id in the cluster and its Raft server id.
	Self partition.NodeID
	// Incarnation counts the starts of the node under Self. It is the number of this start.
	Incarnation partition.Incarnation
	// Name and Address go into the map with the bootstrap and with PeerUp.
	Name, Address string
	// Level goes with them. It is the feature level of this node's release.
	Level partition.Level
	// Zone goes with them, too. "": the node tells none.
	Zone string
	// Weight goes with them, too: 1 to partition.MaxWeight. 0: the node keeps the one that it has, at first 1.
	Weight int

	// Dir holds Raft's log, vote and snapshot. It is made if it is missing. "" means memory.
	Dir string
	// Bootstrap has the settings of a new cluster that begins with this one node. It is nil for any other
	// node. It is ignored if Dir has a Raft state already.
	Bootstrap *partition.Settings
	// Stamp is the stamp of the first map, with Bootstrap. The new cluster's writes get later stamps.
	Stamp partition.Stamp

	// Streams carries Raft's own traffic. A server's address is its id, in the form of NodeID.String. Close
	// closes Streams, and so all open streams.
	Streams raft.StreamLayer
	// Caller reaches HandleCall of other nodes.
	Caller Caller

	// ReplaceAfter is how long a peer is down before targets are planned without it.
	ReplaceAfter time.Duration
	// Fatal is called when this node cannot go on, because its log cannot be written or read. It should end
	// the process. If it returns, the node applies nothing any more.
	Fatal  func(error)
	Logger *slog.Logger
}

func (cfg *Config) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = serverID(cfg.Self)
	c.HeartbeatTimeout = heartbeatTimeout
	c.ElectionTimeout = electionTimeout
	c.LeaderLeaseTimeout = leaderLeaseTimeout
	c.CommitTimeout = commitTimeout
	c.TrailingLogs = trailingLogs
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.Logger = raftfix.NewLogger(cfg.Logger)
	return c
}

// serverID is a node's name in Raft's configuration, and its address there.
func serverID(n partition.NodeID) raft.ServerID { return raft.ServerID(n.String()) }

package host

import (
	"context"
	"log/slog"
	"math"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

// DefaultTimeout is the value of Config.Timeout if none is given.
const DefaultTimeout = 10 * time.Second

// Net carries messages and RPCs to other nodes. Outside tests it is a *transport.Transport. Messages on one lane
// arrive in the order sent. The caller must not change a body after the call.
type Net interface {
	// Send sends the concatenation of body as a one-way message, and never blocks. It returns false if it has dropped
	// the message because too many are queued. The protocol resends what matters.
	Send(to partition.NodeID, lane partition.Lane, body ...[]byte) bool
	router.Net
}

// Cluster is the partition map, as replicated by Raft. Outside tests it is a *fsm.Raft.
type Cluster interface {
	// Map returns the latest map, nil if there is none yet.
	Map() *partition.Map
	// WaitFor returns the first map that satisfies wanted, starting with the current one. It fails when ctx is done
	// or the Cluster is closed.
	WaitFor(ctx context.Context, wanted func(*partition.Map) bool) (*partition.Map, error)
	// Leader returns the Raft leader, if this node knows one.
	Leader() (partition.NodeID, bool)
	// ChangeReplicas proposes changes of primaries and in-sync sets, and returns nil once their outcome is known. Map
	// then includes every change that was applied, and the remaining changes will never be applied.
	ChangeReplicas(ctx context.Context, changes []partition.Change) error
	// CloseTimestamp raises the map's closed timestamp to s, so that partitions assign only higher timestamps. After a
	// successful call, Map reflects the change.
	CloseTimestamp(ctx context.Context, s partition.Timestamp) error
}

// Config of a Host. Self, Incarnation, Generation, Store, Net, Cluster and Fatal are required.
type Config struct {
	Self        partition.NodeID
	Incarnation partition.Incarnation
	Generation  storage.Generation // selects the replicas in Store that this Host runs
	Store       *storage.Store
	Net         Net
	Cluster     Cluster

	// KeepReplica reports whether to keep a replica in the store after the map no longer places it on this node. A
	// leaving node keeps the replicas for which it was the primary. If nil, no replica is kept. It is called from any
	// goroutine.
	KeepReplica func(partition.ID) bool
	// AdmitChunk reports whether a transfer chunk of the given size may be stored in a partition's replica. A rejected
	// chunk is dropped, as if the network had lost it. If nil, all chunks are admitted. It is called from any
	// goroutine.
	AdmitChunk func(m *partition.Map, p partition.ID, bytes int) bool
	// HasSpareSpace reports whether the node has more free space than clients and urgent repairs need. Without spare
	// space, the node discards the open views and change journals that it keeps for backups. If nil, there is always
	// spare space. It is called from any goroutine.
	HasSpareSpace func() bool
	// IndexRoom returns the number of bytes by which the key index may grow. If the result is negative, the index is
	// dropped. If nil, there is no limit.
	IndexRoom func() int64
	// IndexStepDelay is for simulations, which have few keys. If it is not 0, the key index is built and swept a few keys at
	// a time, with this delay in between.
	IndexStepDelay time.Duration
	// ShortLogs makes the node trim its logs after a few dozen writes. It is for simulations.
	ShortLogs bool
	// ChunkBytes and ChangefeedBytes, if not 0, shrink a transfer's chunks and a changefeed's queue for simulations.
	ChunkBytes, ChangefeedBytes int
	// AfterRead, if not nil, is called after a request has read its key from the store. Simulations use it to inject
	// delays.
	AfterRead func()
	// ChooseAnchor is nil outside simulations: see router.Config.
	ChooseAnchor func(keys int) int
	// CompareEvery is for tests. If it is not 0, replicas are compared this often, and not daily.
	CompareEvery time.Duration
	// IsBackedUp reports whether the cluster gets incremental backups, for which replicas keep change journals. If nil,
	// no journals are kept. It is called from any goroutine.
	IsBackedUp func() bool
	// KeepTombstonesUpTo is a cluster size. With at most this many peers, every delete leaves a tombstone, and
	// tombstones are not swept. A standalone node that has left a cluster needs the tombstones when it rejoins.
	KeepTombstonesUpTo int
	// UnservedErr returns an error if no node can serve a partition until an operator intervenes, for example by
	// starting a node. The operation then fails immediately instead of waiting for Timeout. elapsed is the operation's
	// age. If nil, operations are always retried. It is called from any goroutine.
	UnservedErr func(p partition.ID, elapsed time.Duration) error
	// Timeout limits every operation; its context may end it earlier. 0: DefaultTimeout.
	Timeout time.Duration
	// ReplyBytes limits the memory for large values that are being sent to other nodes or renewed. A single value is
	// always admitted, however large. Replies with smaller values get half as much again for each lane. 0: 64 MiB.
	ReplyBytes int64
	// ShareBytes is for tests. If it is not 0, it replaces each peer's share of the memory for smaller values.
	ShareBytes int
	// ListingWorkers limits the long pages and counts that are read at a time. 0 means one.
	ListingWorkers int
	// BackgroundRate caps the total bytes a second that this node reads for transfers, backups and its key index, or
	// receives for restores. Transfers that block client writes are exempt. 0 means no cap.
	BackgroundRate int

	// Fatal is called once, from one of the Host's goroutines, when the store has failed, or when the disk hangs while
	// other nodes' disks work. Nothing is acknowledged afterwards, and the process should exit.
	Fatal func(error)
	// MonotonicClock must keep running while the process is stopped or the machine sleeps. Nil: BootTime.
	MonotonicClock func() time.Duration
	// CPUTime returns the CPU time that the process has used, divided by the number of its processors. It may be nil.
	CPUTime func() time.Duration
	// RaftStall returns how long the running write to Raft's file has taken. It may be nil.
	RaftStall func() time.Duration
	// VerifyRaft reads all of Raft's file, and returns an error if it is corrupt. It may be nil.
	VerifyRaft func() error
	// TrustedWallClock is the source of timestamps. It may differ between machines by minutes. Nil: time.Now.
	TrustedWallClock func() time.Time
	// ComparedWallClock gives the initial value of the TTL clock. It is TrustedWallClock without the steps since the caller
	// compared that clock with the peers'. Nil: TrustedWallClock.
	ComparedWallClock func() time.Time
	// RawWallClock is the machine's wall clock, right or wrong. A forward jump reveals that the monotonic clock may
	// have stopped, as in a paused virtual machine. Each request reads it, so it must be cheap. Nil: time.Now.
	RawWallClock func() time.Time
	Logger       *slog.Logger // nil: slog.Default()
}

func (c Config) withDefaults() Config {
	if c.Timeout == 0 {
		c.Timeout = DefaultTimeout
	}
	if c.ReplyBytes == 0 {
		c.ReplyBytes = 64 << 20
	}
	if c.ChunkBytes == 0 {
		c.ChunkBytes = chunkBytes
	}
	if c.AfterRead == nil {
		c.AfterRead = func() {}
	}
	if c.UnservedErr == nil {
		c.UnservedErr = func(partition.ID, time.Duration) error { return nil }
	}
	if c.HasSpareSpace == nil {
		c.HasSpareSpace = func() bool { return true }
	}
	if c.IndexRoom == nil {
		c.IndexRoom = func() int64 { return math.MaxInt64 }
	}
	if c.MonotonicClock == nil {
		c.MonotonicClock = BootTime
	}
	if c.CPUTime == nil {
		c.CPUTime = func() time.Duration { return 0 }
	}
	if c.RaftStall == nil {
		c.RaftStall = func() time.Duration { return 0 }
	}
	if c.VerifyRaft == nil {
		c.VerifyRaft = func() error { return nil }
	}
	if c.TrustedWallClock == nil {
		c.TrustedWallClock = time.Now
	}
	if c.ComparedWallClock == nil {
		c.ComparedWallClock = c.TrustedWallClock
	}
	if c.RawWallClock == nil {
		c.RawWallClock = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}

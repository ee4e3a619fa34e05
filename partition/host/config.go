package host

import (
	"context"
	"log/slog"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

// DefaultTimeout is the value of Config.Timeout if none is given.
const DefaultTimeout = 10 * time.Second

// Net carries messages and requests to other nodes. Outside tests it is a *transport.Transport. Messages on
// one lane arrive in the order sent. The caller must not change a body after the call.
type Net interface {
	// Send sends a one-way message and never waits. False: the message is surely lost, because too many
	// others wait already. The protocol repeats what matters. The parts of the body arrive as one. The caller
	// must not change them any more.
	Send(to partition.NodeID, lane partition.Lane, body ...[]byte) bool
	router.Net
}

// Cluster is the map in this node's Raft log. Outside tests it is a *fsm.Raft.
type Cluster interface {
	// Map returns the latest map, nil if there is none yet.
	Map() *partition.Map
	// WaitFor returns the first map that is as wanted. It begins with the present one. It fails when ctx or
	// the Cluster has ended.
	WaitFor(ctx context.Context, wanted func(*partition.Map) bool) (*partition.Map, error)
	// ChangeCopies proposes changes and returns nil when their outcome is known. Map then includes the
	// changes that were applied. The others will never be applied.
	ChangeCopies(ctx context.Context, changes []partition.Change) error
	// CloseStamp closes the stamps up to s in the map: see partition.Map.Stamp. Map then shows it.
	CloseStamp(ctx context.Context, s partition.Stamp) error
}

// Config of a Host. Self, Incarnation, Generation, Store, Net, Cluster and Fatal are required.
type Config struct {
	Self        partition.NodeID
	Incarnation partition.Incarnation
	Generation  storage.Generation // the copies in Store that this Host runs
	Store       *storage.Store
	Net         Net
	Cluster     Cluster

	// Keep says which copies stay in the store when the map has no place for them on this node any more. A
	// node that leaves keeps the copies of which it was primary. Nil: none stays. It is called from any
	// goroutine.
	Keep func(partition.ID) bool
	// Admits says whether a chunk of so many bytes may be stored in a partition's replica. A refused chunk is
	// dropped, like one that the network has lost. Nil: all may. It is called from any goroutine.
	Admits func(m *partition.Map, p partition.ID, bytes int) bool
	// Tombstones: while there are at most so many peers, every delete leaves a tombstone, and no tombstone is
	// removed. A node that has left a cluster, and stands alone, needs the tombstones when it joins that
	// cluster again.
	Tombstones int
	// WhyUnserved returns an error if no node can serve a partition until an operator does something, such as
	// start a node. tried is how long an operation was already tried. With an error the operation fails at
	// once and does not wait for Timeout. Nil: it may help to try again. It is called from any goroutine.
	WhyUnserved func(p partition.ID, elapsed time.Duration) error
	// Timeout limits every operation; its context may end it earlier. 0: DefaultTimeout.
	Timeout time.Duration
	// ReplyBytes is the memory for large values on their way to other nodes, and for large values that are
	// renewed. One value is always accepted, however large it is. 0: 64 MiB.
	ReplyBytes int64
	// BackgroundRate caps the bytes a second that this node reads for transfers and backups and takes in for
	// restores, all together. Transfers that writes wait for do not count. 0: no cap.
	BackgroundRate int

	// Fatal is called once, from a goroutine of the Host, when the store has failed or hangs. Nothing is
	// acknowledged after that. The process should end.
	Fatal func(error)
	// MonotonicClock reads a clock that goes on while the process is stopped or the machine sleeps. Nil:
	// CLOCK_BOOTTIME.
	MonotonicClock func() time.Duration
	// TrustedWallClock reads the machine's time of day. On two machines it may differ by minutes. Nil: time.Now.
	TrustedWallClock func() time.Time
	// RawWallClock reads the time of day as the machine says it, right or wrong. Each request reads it, so it must be
	// cheap. Nil: time.Now.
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
	if c.WhyUnserved == nil {
		c.WhyUnserved = func(partition.ID, time.Duration) error { return nil }
	}
	if c.MonotonicClock == nil {
		c.MonotonicClock = BootTime
	}
	if c.TrustedWallClock == nil {
		c.TrustedWallClock = time.Now
	}
	if c.RawWallClock == nil {
		c.RawWallClock = time.Now
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}

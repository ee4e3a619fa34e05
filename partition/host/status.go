package host

import (
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
)

// Status says what this node's copies do, for operators. It has nothing that the map already says.
type Status struct {
	Up           bool             // the map shows this start of the node
	Serving      int              // partitions that this node serves as primary
	Damaged      int              // copies here that are damaged or incomplete, and not being replaced yet
	Damages      uint64           // copies here that were found damaged since the start of the process
	Transfers    []TransferStatus // to other nodes, under way
	Waiting      int              // operations that wait for other copies
	WaitingBytes int64            // their bytes
	LongestBatch time.Duration    // the longest time that the store needed for one batch of writes
	Totals       Totals           // since the process joined its cluster or was started
}

// TransferStatus is the transfer of one copy to another node.
type TransferStatus struct {
	Partition partition.ID `json:"partition"`
	To        string       `json:"to"`       // the peer's name
	Snapshot  bool         `json:"snapshot"` // the whole copy, not only the part that the other one lacks
	Chunks    int          `json:"chunks"`   // sent
	Keys      int64        `json:"keys"`     // in them
	Bytes     int64        `json:"bytes"`
	// Total estimates the Bytes of the whole transfer. It is 0 if that is not known, as for all but a snapshot.
	Total int64         `json:"total_bytes"`
	Age   time.Duration `json:"age_ns"`
}

// Status returns what the node's copies do. It may be called often.
func (h *Host) Status() Status {
	routes := h.Routes()
	s := Status{Up: routes.Up, Damages: h.replicas.damages.Load(), Transfers: h.transfers.status(routes.Map), Totals: h.totals.read()}
	h.core.mu.Lock()
	defer h.core.mu.Unlock()
	core := h.core.node.Status()
	s.Serving, s.Damaged, s.LongestBatch = core.Serving, core.Damaged, core.LongestBatch
	s.Waiting, s.WaitingBytes = len(h.core.inflight.byTicket), h.core.inflight.bytes
	return s
}

// Totals are what a Host has done since Open.
type Totals struct {
	EntriesSent   int64 // entries sent to other copies when they were written, counted for each copy
	TransferKeys  int64 // sent in transfers to other copies, with their values
	TransferBytes int64 // of these keys and values
	TakenOver     int64 // partitions of which this node became primary because the earlier one failed
	LongestStall  int64 // ms between two ticks, which should be 100 ms: how long this process could not run
}

// totals are the running counters for Totals.
type totals struct {
	entriesSent, transferKeys, transferBytes, takenOver atomic.Int64

	longestStall atomic.Int64
	// Only countTick uses these.
	lastTick health.Instant       // zero before the first one
	pauses   health.PauseDetector // without a threshold: every gap counts for longestStall
}

func (t *totals) read() Totals {
	return Totals{
		EntriesSent:  t.entriesSent.Load(),
		TransferKeys: t.transferKeys.Load(), TransferBytes: t.transferBytes.Load(),
		TakenOver: t.takenOver.Load(), LongestStall: t.longestStall.Load(),
	}
}

// countTakenOver counts the partitions for which now makes this node primary because their primary has
// failed.
func (t *totals) countTakenOver(self partition.NodeID, old, next *partition.Map) {
	if old == nil {
		return
	}
	for p := range next.Table {
		was, is := &old.Table[p], &next.Table[p]
		if is.Primary == self && was.Primary != self && !slices.Contains(is.InSync, was.Primary) {
			t.takenOver.Add(1)
		}
	}
}

// countTick notes the time since the last tick.
func (t *totals) countTick(now health.Instant) {
	if t.lastTick != 0 {
		t.pauses.Observe(t.lastTick, now)
		t.longestStall.Store(t.pauses.Longest().Milliseconds())
	}
	t.lastTick = now
}

// countEntries counts the entries that go to other copies.
func (t *totals) countEntries(messages []replica.Outbound) {
	for _, m := range messages {
		if batch, ok := m.Message.(*replica.AppendBatch); ok {
			for _, a := range batch.Appends {
				t.entriesSent.Add(int64(len(a.Entries)))
			}
		}
	}
}

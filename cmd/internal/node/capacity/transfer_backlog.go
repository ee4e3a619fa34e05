package capacity

import (
	"cmp"
	"math"
	"slices"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/host"
)

const (
	// workPerReplica is a fixed cost in bytes added to each replica, so that an empty cluster shows progress too. It is
	// small because empty replicas finish first, and should not distort the rate.
	workPerReplica = 64
	// minRateSpan is how long progress is observed before it gives a rate.
	minRateSpan = 2 * time.Second
	// The rate of progress is measured over the last one to two rateWindows.
	rateWindow = time.Minute
	// stallTimeout is how long a backlog may go without net progress before it counts as stalled.
	stallTimeout = 30 * time.Second
)

func workOf(b *status.Backlog) int64 { return b.Bytes + int64(b.Replicas)*workPerReplica }

type replicaKey struct {
	partition partition.ID
	node      partition.NodeID
}

// unsentBytes has the bytes that a primary has yet to send to each replica.
type unsentBytes map[replicaKey]int64

// backlogMeter observes how fast a backlog shrinks.
type backlogMeter struct {
	last    unsentBytes // the backlog at the previous observation
	stalled bool
	done    int64         // bytes of progress; decreases if a transfer restarts, or writes outpace it
	from    backlogSample // the start of the rate measurement
	halfway backlogSample // becomes the new start once it is one rateWindow old
	best    backlogSample // the sample with the most progress so far
}

type backlogSample struct {
	at   time.Time
	done int64
}

// observe returns the current backlog with its rate, or nil if it is empty. Replicas that enter or leave the backlog
// because of a handover or a new placement do not affect the rate.
func (bm *backlogMeter) observe(left unsentBytes, m *partition.Map, at time.Time) *status.Backlog {
	last := bm.last
	bm.last = left
	if len(left) == 0 {
		return nil
	}

	for r, was := range last {
		if is, waits := left[r]; waits {
			bm.done += was - is
		} else if slices.Contains(m.Rows[r.partition].InSync, r.node) {
			bm.done += was + workPerReplica
		}
	}

	now := backlogSample{at, bm.done}
	switch {
	case len(last) == 0, bm.stalled && now.done > bm.best.done:
		bm.from, bm.halfway, bm.best = now, now, now // a new backlog, or the end of a stall: restart the measurement
	case now.done > bm.best.done:
		bm.best = now
	case now.done < bm.from.done:
		// Progress was lost, so restart the measurement. Otherwise the rate would be almost zero once the loss is
		// recovered.
		bm.from, bm.halfway = now, now
	}
	if at.Sub(bm.halfway.at) >= rateWindow {
		bm.from, bm.halfway = bm.halfway, now
	}
	bm.stalled = at.Sub(bm.best.at) >= stallTimeout

	b := &status.Backlog{Replicas: len(left), Stalled: bm.stalled}
	for _, bytes := range left {
		b.Bytes += bytes
	}

	span := at.Sub(bm.from.at)
	if !b.Stalled && span >= minRateSpan && now.done > bm.from.done {
		b.Rate = float64(now.done-bm.from.done) / span.Seconds()
	}
	return b
}

// unsentOf returns the bytes that this node, as primary, has yet to send to each out-of-sync replica. It reads the
// sizes from the store, because some entries of sizeCache may predate the data.
func unsentOf(h *host.Host, m *partition.Map, self partition.NodeID) unsentBytes {
	left := make(unsentBytes)
	for p := range m.Rows {
		if row := &m.Rows[p]; row.Primary == self {
			for _, id := range row.Target {
				if !slices.Contains(row.InSync, id) && !m.IsDown(id) {
					keys, bytes := h.Usage(partition.ID(p))
					left[replicaKey{partition.ID(p), id}] = replicaSize{keys, bytes}.footprint()
				}
			}
		}
	}
	if len(left) == 0 {
		return nil
	}

	for _, t := range h.Status().Transfers {
		for _, id := range m.Rows[t.Partition].Target {
			r := replicaKey{t.Partition, id}
			if to, _ := m.Peer(id); to.Name == t.To && left[r] > 0 {
				left[r] = max(left[r]-t.Bytes, 0)
			}
		}
	}
	return left
}

// SumBacklogs estimates the cluster's remaining replication work from the nodes' reports: replicas, bytes and time. It
// returns nil if no responding node is waiting for a replica.
func SumBacklogs(v health.View, reports map[partition.NodeID]*status.NodeReport) *status.Replicating {
	c := &status.Replicating{Replicas: member.CountMissingReplicas(v)}
	if c.Replicas == 0 || !isAnyNodeWaiting(v.Map, reports) {
		return nil
	}

	var backlogs []*status.Backlog
	counted := 0   // the replicas in backlogs
	fastest := 0.0 // the highest rate
	for _, r := range reports {
		if r.Replicas == nil { // the node is starting
			return &status.Replicating{Replicas: c.Replicas}
		}
		if b := r.Replicas.Backlog; b != nil {
			c.BytesLeft += b.Bytes
			c.Stalled = c.Stalled || b.Stalled
			backlogs = append(backlogs, b)
			counted += b.Replicas
			fastest = max(fastest, b.Rate)
		}
	}

	if 0 < counted && counted < c.Replicas { // assume the mean size for replicas that no primary has reported yet
		c.BytesLeft = c.BytesLeft / int64(counted) * int64(c.Replicas)
	}
	if fastest > 0 && member.CountUnwritable(v) > 0 {
		c.Stalled = false // a primary that sends nothing is waiting for the others' urgent repair
	}
	if fastest > 0 && !c.Stalled {
		// Primaries cannot share their work, so the slowest determines the time left. A primary without a rate has just
		// started, and is assumed to match the fastest.
		for _, b := range backlogs {
			c.SecondsLeft = max(c.SecondsLeft, math.Ceil(float64(workOf(b))/cmp.Or(b.Rate, fastest)))
		}
	}
	return c
}

// isAnyNodeWaiting reports whether a node that has sent a report lacks a replica that it should have.
func isAnyNodeWaiting(m *partition.Map, reports map[partition.NodeID]*status.NodeReport) bool {
	for _, row := range m.Rows {
		for _, id := range row.Target {
			if reports[id] != nil && !slices.Contains(row.InSync, id) {
				return true
			}
		}
	}
	return false
}

package node

import (
	"math"
	"slices"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/host"
)

const (
	// replicaWork is what building a replica costs beside its data, as bytes. Empty ones take time, too.
	replicaWork = 16 << 10
	// rateWindow is how far back the rate of progress looks: between one and two of these.
	rateWindow = time.Minute
	// stallAfter is how long a backlog may fail to reach a new low before it counts as stalled.
	stallAfter = 30 * time.Second
)

// Backlog is what a node has yet to send, as the primary, to replicas that are not in sync.
type Backlog struct {
	Replicas int `json:"replicas"`
	// Bytes is an upper bound. A replica that only catches up counts with its whole partition.
	Bytes int64 `json:"bytes"`
	// Rate is by how many bytes a second the backlog shrinks; absent: not known yet. It is not the rate of sending,
	// because a transfer that starts again, or that writes outrun, gains nothing.
	Rate    float64 `json:"rate,omitempty"`
	Stalled bool    `json:"stalled,omitempty"`
}

func (b *Backlog) work() int64 { return b.Bytes + int64(b.Replicas)*replicaWork }

// backlogMeter observes how fast a backlog shrinks.
type backlogMeter struct {
	last          Backlog
	from, halfway backlogSample // the rate is measured since from
	lowest        backlogSample
}

type backlogSample struct {
	at   time.Time
	work int64
}

// observe returns the present backlog with its rate; nil if it is empty.
func (m *backlogMeter) observe(b Backlog, at time.Time) *Backlog {
	last, now := m.last, backlogSample{at, b.work()}
	switch {
	case b.Replicas == 0:
		m.last = b
		return nil
	case b.Replicas > last.Replicas, last.Stalled && now.work < m.lowest.work:
		m.from, m.halfway, m.lowest = now, now, now // the time before says nothing about the time to come
	case now.work < m.lowest.work:
		m.lowest = now
	}
	if at.Sub(m.halfway.at) >= rateWindow {
		m.from, m.halfway = m.halfway, now
	}
	if b.Stalled = at.Sub(m.lowest.at) >= stallAfter; !b.Stalled && now.work < m.from.work {
		b.Rate = float64(m.from.work-now.work) / at.Sub(m.from.at).Seconds()
	}
	m.last = b
	return &b
}

// backlogOf returns what a host, which must have a map, has yet to send.
func (n *Node) backlogOf(h *host.Host, self partition.NodeID) (b Backlog) {
	m, missing := h.Map(), make(map[partition.ID]int64)
	for p := range m.Table {
		if row := &m.Table[p]; row.Primary == self {
			for _, id := range row.Target {
				if !slices.Contains(row.InSync, id) && !m.IsSilent(id) {
					missing[partition.ID(p)]++
					b.Replicas++
				}
			}
		}
	}
	if b.Replicas > 0 {
		sizes := n.space.sizes.get(h)
		for p, replicas := range missing {
			missing[p] = replicas * sizes[p].bytes
		}
		for _, t := range h.Status().Transfers {
			missing[t.Partition] -= min(t.Bytes, sizes[t.Partition].bytes)
		}
		for _, bytes := range missing {
			b.Bytes += max(bytes, 0)
		}
	}
	return b
}

// Copying says how much has to be copied until all replicas are where they should be.
type Copying struct {
	Copies      int     `json:"copies"`                 // still to be made
	BytesLeft   int64   `json:"bytes_left,omitempty"`   // at most; see Backlog.Bytes
	SecondsLeft float64 `json:"seconds_left,omitempty"` // estimated; absent if that is not possible
	Stalled     bool    `json:"stalled,omitempty"`      // some of it has made no progress for stallAfter
}

// copyingOf adds the backlogs up. It returns nil if no replica is on its way to a node that answers.
func copyingOf(m *partition.Map, reports map[partition.NodeID]*NodeReport) *Copying {
	c := &Copying{Copies: member.CountMissing(m)}
	if c.Copies == 0 || !slices.ContainsFunc(m.Table, func(row partition.Row) bool {
		return slices.ContainsFunc(row.Target, func(id partition.NodeID) bool { return reports[id] != nil && !slices.Contains(row.InSync, id) })
	}) {
		return nil
	}
	work, rate := int64(0), 0.0
	for _, r := range reports {
		if r.Replicas == nil { // an older release
			return &Copying{Copies: c.Copies}
		}
		if b := r.Replicas.Backlog; b != nil {
			c.BytesLeft, c.Stalled = c.BytesLeft+b.Bytes, c.Stalled || b.Stalled
			work, rate = work+b.work(), rate+b.Rate
		}
	}
	if rate > 0 && !c.Stalled {
		c.SecondsLeft = math.Ceil(float64(work) / rate)
	}
	return c
}

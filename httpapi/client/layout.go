package client

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
)

// layout is what one reading of the ring has shown of a cluster. Only its atomic parts change afterwards.
type layout struct {
	cluster   string
	level     partition.Level // the feature level
	members   []*member
	primaries []atomic.Pointer[member] // by partition; none is nil
	read      time.Time
	// confirmedAt is what pool.dials showed when a node last named this cluster.
	confirmedAt atomic.Uint64
}

// member is a node in a layout.
type member struct {
	Peer
	Level partition.Level `json:"level"` // of its release
	// usable says that it has served a probe with this Client's token. From behind a proxy or NAT, no member may be usable.
	usable atomic.Bool
}

// readLayout reads the ring at the session's node, or if it has none at the first that shows it.
func (s session) readLayout(ctx context.Context, timeout time.Duration) (*layout, error) {
	type settings struct {
		Partitions int `json:"partitions"`
	}
	type row struct {
		Primary string `json:"primary"`
	}
	ring, err := readJSON[struct {
		Cluster  string          `json:"cluster"`
		Level    partition.Level `json:"level"`
		Settings settings        `json:"settings"`
		Peers    []member        `json:"peers"`
		Table    []row           `json:"table"`
	}](ctx, s, call{path: ringPath, policy: oneRound, timeout: timeout})
	if err != nil {
		return nil, err
	}
	partitions := max(ring.Settings.Partitions, len(ring.Table))
	if partitions > partition.MaxPartitions {
		return nil, &Error{Request: "GET " + ringPath, Err: errNoNode}
	}

	l := &layout{cluster: ring.Cluster, level: ring.Level, primaries: make([]atomic.Pointer[member], partitions), read: time.Now()}
	l.confirmedAt.Store(s.cluster.pool.dials.Load())

	byID := make(map[string]*member)
	for i := range ring.Peers {
		m := &ring.Peers[i]
		byID[m.ID] = m
		l.members = append(l.members, m)
	}

	unknown := new(member)
	for p := range partitions {
		primary := unknown
		if p < len(ring.Table) {
			primary = cmp.Or(byID[ring.Table[p].Primary], unknown)
		}
		l.primaries[p].Store(primary)
	}
	return l, nil
}

// adopt makes l the current layout. It keeps what the last one knew of the same cluster, and a ring does not show.
func (c *cluster) adopt(l *layout) {
	last := c.layout.Load()
	if last != nil && last.cluster == l.cluster {
		l.level = max(l.level, last.level) // it never falls, but a node may lag behind
		for _, m := range l.members {
			before := last.usableMember(m.Name)
			m.usable.Store(before != nil && before.Address == m.Address)
		}
	}
	c.layout.Store(l)
}

// isOf reports whether l may describe a cluster, which may be anyCluster.
func (l *layout) isOf(cluster string) bool {
	return l.cluster == cluster || l.cluster == "" || cluster == anyCluster
}

// primaryOf returns the primary of a key. The layout must have partitions.
func (l *layout) primaryOf(key string) *member {
	return l.primaries[partition.Of([]byte(key), len(l.primaries))].Load()
}

// usableMember returns the member with that name, or nil if there is none or it is not usable.
func (l *layout) usableMember(name string) *member {
	for _, m := range l.members {
		if m.Name == name && m.usable.Load() {
			return m
		}
	}
	return nil
}

// probeMembers finds out which members are usable. A member gets the Client's token only if At allows it.
func (s session) probeMembers(ctx context.Context, l *layout) {
	var probes sync.WaitGroup
	for _, m := range l.members {
		probes.Go(func() {
			n := s.nodeAt(m.Address)
			m.usable.Store(n != nil && !m.Away() && s.at(n).pinnedTo("").isUsable(ctx, l.cluster))
		})
	}
	probes.Wait()
}

// isUsable reports whether the node is ready, is in that cluster, and accepts this Client's credentials. It will
// not if the Client relies on a proxy to add its token.
func (s session) isUsable(ctx context.Context, cluster string) bool {
	if id, err := s.probeReady(ctx, time.Second); err != nil || id != cluster {
		return false
	}
	_, _, err := s.fetch(ctx, call{method: http.MethodGet, path: "/dht/peers", timeout: time.Second})
	return err == nil
}

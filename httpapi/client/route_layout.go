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

// layout is the Client's snapshot of the partition map. Once it is published, only its atomic fields change.
type layout struct {
	cluster   string
	level     partition.Level // the feature level
	lostAt    uint64          // the ring version at which an operator last gave up data; 0 if never
	members   []*member
	primaries []atomic.Pointer[member] // indexed by partition; entries are never nil
	read      time.Time
	// confirmedAt is how many connections had been opened (pool.dials) when a node last reported this cluster's ID. A
	// later connection may lead to a restarted node, so the ID must then be checked again.
	confirmedAt atomic.Uint64
}

type member struct {
	Peer
	// usable is true if the node has accepted a probe with this Client's token. Behind a proxy or NAT, it may be false
	// for all members.
	usable atomic.Bool
	// avoided is the member's node while calls for its keys are being sent through other nodes, and otherwise nil.
	avoided atomic.Pointer[node]
}

// readLayout reads the partition map from the session's node. If the session has no fixed node, it tries each address
// once.
func (s session) readLayout(ctx context.Context, timeout time.Duration) (*layout, error) {
	type settings struct {
		Partitions int `json:"partitions"`
	}
	type row struct {
		Primary      string `json:"primary"`
		ResetAt      uint64 `json:"reset_at"`
		RolledBackAt uint64 `json:"rolled_back_at"`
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
	for _, row := range ring.Table {
		l.lostAt = max(l.lostAt, row.ResetAt, row.RolledBackAt)
	}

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

// adopt makes l the current layout. If the previous layout was for the same cluster, l inherits which members are
// usable.
func (c *cluster) adopt(l *layout) {
	last := c.layout.Load()
	if last != nil && last.cluster == l.cluster {
		l.level = max(l.level, last.level) // the level never decreases, but a node's map may be stale
		for _, m := range l.members {
			before := last.usableMember(m.Name)
			m.usable.Store(before != nil && before.Address == m.Address)
		}
	}
	c.layout.Store(l)
}

// isOf reports whether l may belong to the cluster with the given ID. Every layout matches anyCluster.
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

// probeMembers finds out which members can receive requests directly. It skips members to which the token cannot be
// sent securely (see Client.At).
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

// isUsable reports whether the session's node is ready, is in the given cluster, and accepts this Client's credentials.
// The last check fails if the Client relies on a proxy to add its token.
func (s session) isUsable(ctx context.Context, cluster string) bool {
	if id, err := s.probeReady(ctx, time.Second); err != nil || id != cluster {
		return false
	}
	_, _, err := s.fetch(ctx, call{method: http.MethodGet, path: "/dht/peers", timeout: time.Second})
	return err == nil
}

package node

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

// memberships are the node's memberships that are open. Only a node that is joining has two.
type memberships struct {
	current atomic.Pointer[member.Member] // requests are for this one
	space   replicaSpace                  // of the current one

	mu   sync.Mutex // guards open
	open map[partition.NodeID]*member.Member
}

func (m *memberships) add(ms *member.Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.open == nil {
		m.open = make(map[partition.NodeID]*member.Member)
	}
	m.open[ms.Record.Node] = ms
}

func (m *memberships) membership() *member.Member { return m.current.Load() }

// membershipOf returns the one with that id; nil if there is none. 0 is for the current one.
func (m *memberships) membershipOf(id partition.NodeID) *member.Member {
	if id == 0 {
		return m.membership()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.open[id]
}

// closeMembership closes ms. Its copies stay in the store, and its Raft directory on the disk.
func (m *memberships) closeMembership(ms *member.Member) error {
	m.mu.Lock()
	delete(m.open, ms.Record.Node)
	m.mu.Unlock()
	if err := ms.Close(); err != nil {
		return fmt.Errorf("close the membership of cluster %s: %w", ms.Record.Cluster, err)
	}
	return nil
}

func (m *memberships) closeMemberships() error {
	m.mu.Lock()
	all := slices.Collect(maps.Values(m.open))
	m.mu.Unlock()
	var errs []error
	for _, ms := range all {
		errs = append(errs, m.closeMembership(ms))
	}
	return errors.Join(errs...)
}

// setFull tells the copies whether the node is full.
func (m *memberships) setFull(full bool) {
	if h := m.membership().Host(); h != nil {
		h.SetFull(full)
	}
}

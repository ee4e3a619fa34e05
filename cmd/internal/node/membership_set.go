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

// membershipSet are the node's memberships that are open. Only a node that is joining has two.
type membershipSet struct {
	current atomic.Pointer[member.Member] // requests are for this one

	mu   sync.Mutex // guards open
	open map[partition.NodeID]*member.Member
}

func (m *membershipSet) add(mbr *member.Member) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.open == nil {
		m.open = make(map[partition.NodeID]*member.Member)
	}
	m.open[mbr.Record.Node] = mbr
}

// byID returns the one with that id; nil if there is none. 0 is for the current one.
func (m *membershipSet) byID(id partition.NodeID) *member.Member {
	if id == 0 {
		return m.current.Load()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.open[id]
}

// close closes ms. Its copies stay in the store, and its Raft directory on the disk.
func (m *membershipSet) close(mbr *member.Member) error {
	m.mu.Lock()
	delete(m.open, mbr.Record.Node)
	m.mu.Unlock()
	if err := mbr.Close(); err != nil {
		return fmt.Errorf("close the membership of cluster %s: %w", mbr.Record.Cluster, err)
	}
	return nil
}

func (m *membershipSet) closeAll() error {
	m.mu.Lock()
	all := slices.Collect(maps.Values(m.open))
	m.mu.Unlock()
	var errs []error
	for _, mbr := range all {
		errs = append(errs, m.close(mbr))
	}
	return errors.Join(errs...)
}

// setFull tells the copies whether the node is full.
func (m *membershipSet) setFull(full bool) {
	if h := m.current.Load().Host(); h != nil {
		h.SetFull(full)
	}
}

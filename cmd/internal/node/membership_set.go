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

// membershipSet holds the node's open memberships, one for each cluster that it is in. Only a joining node has two.
type membershipSet struct {
	current atomic.Pointer[member.Member] // serves requests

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

// byID returns the membership with that node ID, or nil. ID 0 stands for the current one.
func (m *membershipSet) byID(id partition.NodeID) *member.Member {
	if id == 0 {
		return m.current.Load()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.open[id]
}

// close closes mbr. Its replicas and its Raft directory stay.
func (m *membershipSet) close(mbr *member.Member) error {
	m.mu.Lock()
	delete(m.open, mbr.Record.Node)
	m.mu.Unlock()
	if err := mbr.Close(); err != nil {
		return fmt.Errorf("cannot close the membership of cluster %s: %w", mbr.Record.Cluster, err)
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

// setFull tells the current replicas whether the node is out of space.
func (m *membershipSet) setFull(full bool) {
	if h := m.current.Load().Host(); h != nil {
		h.SetFull(full)
	}
}

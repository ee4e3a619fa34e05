package member

import (
	"sync"
	"time"

	"pipelinedht/partition"
)

// seen is what this node has seen happen in its cluster. The map says how things are, but not since when.
type seen struct {
	mu    sync.Mutex
	peers []partition.Peer               // of the last map; nil: there was none
	down  map[partition.NodeID]time.Time // since when; without peers that were down before this node looked
}

// note compares a new map with the last one.
func (s *seen) note(m *partition.Map) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := partition.Map{Peers: s.peers}
	down := make(map[partition.NodeID]time.Time)
	for _, p := range m.Peers {
		since, known := s.down[p.ID]
		if _, old := before.Peer(p.ID); !known && old && !before.IsSilent(p.ID) {
			since, known = time.Now(), true
		}
		if known && m.IsSilent(p.ID) {
			down[p.ID] = since
		}
	}
	s.peers, s.down = m.Peers, down
}

func (s *seen) downFor() map[partition.NodeID]time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[partition.NodeID]time.Duration)
	for id, since := range s.down {
		all[id] = time.Since(since)
	}
	return all
}

// DownFor returns for how long peers have been down, as far as this node has seen it.
func (ms *Member) DownFor() map[partition.NodeID]time.Duration {
	down := ms.seen.downFor()
	if l := ms.Quorum.loss(); l != nil { // from then on the map does not show who went down
		for _, p := range l.silent {
			down[p.ID] = max(down[p.ID], time.Since(l.since))
		}
	}
	return down
}

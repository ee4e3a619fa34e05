package member

import (
	"sync"
	"time"

	"pipelinedht/partition"
)

// downtime is what this node has seen happen in its cluster. The map says how things are, but not since when.
type downtime struct {
	mu        sync.Mutex
	peers     []partition.Peer               // of the last map; nil: there was none
	downSince map[partition.NodeID]time.Time // since when; without peers that were down before this node looked
}

// observe compares a new map with the last one.
func (s *downtime) observe(m *partition.Map) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := partition.Map{Peers: s.peers}
	down := make(map[partition.NodeID]time.Time)
	for _, p := range m.Peers {
		since, known := s.downSince[p.ID]
		if _, old := before.Peer(p.ID); !known && old && !before.IsSilent(p.ID) {
			since, known = time.Now(), true
		}
		if known && m.IsSilent(p.ID) {
			down[p.ID] = since
		}
	}
	s.peers, s.downSince = m.Peers, down
}

func (s *downtime) durations() map[partition.NodeID]time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[partition.NodeID]time.Duration)
	for id, since := range s.downSince {
		all[id] = time.Since(since)
	}
	return all
}

// DownFor returns for how long peers have been down, as far as this node has seen it.
func (mb *Member) DownFor() map[partition.NodeID]time.Duration {
	down := mb.downtime.durations()
	if l := mb.Quorum.loss(); l != nil { // from then on the map does not show who went down
		for _, p := range l.unreachable {
			down[p.ID] = max(down[p.ID], time.Since(l.since))
		}
	}
	return down
}

package member

import (
	"sync"
	"time"

	"pipelinedht/partition"
)

// downtime records when each peer went down, which the map does not store.
type downtime struct {
	mu        sync.Mutex
	peers     []partition.Peer               // the peers of the previous map; nil before the first map
	downSince map[partition.NodeID]time.Time // lacks peers that were already down in the first map
}

func (d *downtime) observe(m *partition.Map) {
	d.mu.Lock()
	defer d.mu.Unlock()

	before := partition.Map{Peers: d.peers}
	down := make(map[partition.NodeID]time.Time)
	for _, p := range m.Peers {
		since, known := d.downSince[p.ID]
		if _, old := before.Peer(p.ID); !known && old && !before.IsDown(p.ID) {
			since, known = time.Now(), true
		}
		if known && m.IsDown(p.ID) {
			down[p.ID] = since
		}
	}

	d.peers = m.Peers
	d.downSince = down
}

func (d *downtime) durations() map[partition.NodeID]time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := make(map[partition.NodeID]time.Duration)
	for id, since := range d.downSince {
		all[id] = time.Since(since)
	}
	return all
}

// DownFor returns how long peers have been down, as far as this node has observed it.
func (mb *Member) DownFor() map[partition.NodeID]time.Duration {
	down := mb.downtime.durations()
	if l := mb.Quorum.loss(); l != nil { // without a quorum, the map cannot mark peers down
		for _, p := range l.unreachable {
			down[p.ID] = max(down[p.ID], time.Since(l.since))
		}
	}
	return down
}

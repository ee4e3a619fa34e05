package capacity

import (
	"math"
	"time"
)

// The key index only makes listings faster, so it must never take the space of a value or a replica. The host drops it a
// margin before the repair reserve is reached, which leaves time for its space to come back. What the node tells the
// cluster about its capacity counts that space as free. The margin is half the default repair reserve.

// indexYieldTime is how long the index has no room after a chunk was refused. A chunk can be larger than the margin.
const indexYieldTime = 5 * time.Second

// IndexRoom is host.Config.IndexRoom.
func (mgr *Manager) IndexRoom() int64 {
	room, bounded := mgr.headroom()
	if !bounded {
		return math.MaxInt64
	}
	room -= mgr.indexMargin.Load()
	refusedAt := mgr.refusedAt.Load()
	if refusedAt != nil && time.Since(*refusedAt) < indexYieldTime {
		return min(room, -1)
	}
	return room
}

// headroomWithoutIndex returns the headroom that the node would have after dropping its key index.
func (mgr *Manager) headroomWithoutIndex() (bytes int64, bounded bool) {
	bytes, bounded = mgr.headroom()
	if bounded {
		bytes += mgr.store.IndexBytes()
	}
	return bytes, bounded
}

package capacity

import (
	"math"
	"time"
)

// The key index only speeds up listings, so it must never displace values or replicas. The host drops the index when
// free space comes within a margin of the repair reserve, which leaves time to reclaim the index's space. The margin is
// half the default repair reserve. When the node reports its capacity to the cluster, it counts the index's space as
// free.

// indexYieldTime is how long IndexRoom stays negative after a transfer chunk was rejected for lack of space. This makes
// the host drop the index for a chunk that is larger than Manager.indexMargin.
const indexYieldTime = 5 * time.Second

// IndexRoom returns how many more bytes the key index may use. A negative result asks the host to drop the index. It
// implements host.Config.IndexRoom.
func (mgr *Manager) IndexRoom() int64 {
	room, bounded := mgr.headroom()
	if !bounded {
		return math.MaxInt64
	}
	room -= mgr.indexMargin.Load()
	chunkRejectedAt := mgr.chunkRejectedAt.Load()
	if chunkRejectedAt != nil && time.Since(*chunkRejectedAt) < indexYieldTime {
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

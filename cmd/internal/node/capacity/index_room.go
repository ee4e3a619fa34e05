package capacity

import (
	"math"
	"time"
)

// The key index only speeds up listings, so it must never displace values or replicas. The host drops the index when
// free space comes within a margin of the repair reserve, which leaves time to reclaim the index's space. The margin is
// half the default repair reserve. When the node reports its capacity to the cluster, it counts the index's space as
// free.

// indexYieldTime is how long the key index is denied any space after a transfer chunk did not fit. This forces the
// index to be dropped even if the chunk is larger than the margin that the index leaves free.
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

// headroomWithoutIndex returns the free bytes above the disk and repair reserves, counting the key index's space as
// free.
func (mgr *Manager) headroomWithoutIndex() (bytes int64, bounded bool) {
	bytes, bounded = mgr.headroom()
	if bounded {
		bytes += mgr.store.IndexBytes()
	}
	return bytes, bounded
}

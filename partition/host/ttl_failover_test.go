package host

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// The primary is cut off in the middle of a scan, and later gets its partition back. No client reads the sessions.
func TestExpiryGoesOnAfterFailoverDuringScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions = 3 * minExpiryReaders * expiriesPerReader
		w := newWorld(t, shape{partitions: 1, replicas: 3, nodes: 3})
		defer w.close()
		w.shared.place(spread(1, 2, 3))
		w.waitUntilPlaced(10 * time.Second)

		watch := newMirror(w)
		defer watch.start(3)()
		watch.awaitSynced(1)

		w.writeAll(sessions, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: fmt.Append(nil, "session", i), TTL: time.Second}
		})
		w.putWithTTL(1, "large", string(randomBytes(1, 2*storage.SegmentBytes)), time.Second)
		w.putWithTTL(1, "renewed", "v", 15*time.Second)

		time.Sleep(800 * time.Millisecond)
		w.isolate(1, true)
		time.Sleep(8 * time.Second)
		w.write(2, partition.Op{Kind: partition.OpRenew, Key: []byte("renewed"), TTL: time.Hour})
		w.putWithTTL(2, "meanwhile", "v", 30*time.Second)

		time.Sleep(10 * time.Second)
		w.isolate(1, false)
		w.waitUntilPlaced(time.Minute)
		time.Sleep(25 * time.Second)

		for n := id(1); n <= 3; n++ {
			if left, lag := len(w.records(n, 0)), w.node(n).Status().ExpiryLag; left != 1 || lag != 0 {
				t.Errorf("node %d has %d keys and a lag of %v, want only the renewed key", n, left, lag)
			}
		}
		w.expect(1, "renewed", "v")
		watch.expectSameAs(1)
	})
}

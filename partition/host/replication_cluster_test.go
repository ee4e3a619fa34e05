package host

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

func TestStandaloneNodeKeepsAcknowledgedWritesAfterKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 8, replicas: 3, nodes: 1})
		defer w.close()
		for i := range 100 {
			w.put(1, fmt.Sprint("key", i), fmt.Sprint("value", i))
		}
		for i := 0; i < 100; i += 2 {
			if out := w.del(1, fmt.Sprint("key", i)); !out.Existed {
				t.Errorf("delete of key%d: Existed = false", i)
			}
		}
		check := func() {
			for i := range 100 {
				if i%2 == 0 {
					w.expectNone(1, fmt.Sprint("key", i))
				} else {
					w.expect(1, fmt.Sprint("key", i), fmt.Sprint("value", i))
				}
			}
		}
		check()
		w.start(1, w.kill(1), 2)
		check()
	})
}

func TestReplicationServesThroughEveryNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 8, replicas: 3, nodes: 3})
		defer w.close()
		w.put(1, "early", "bird")
		w.shared.place(spread(1, 2, 3))
		w.waitUntilPlaced(5 * time.Second)
		w.expect(2, "early", "bird")
		for i := range 60 {
			w.put(id(1+i%3), fmt.Sprint("key", i), fmt.Sprint("value", i))
		}
		for i := range 60 {
			for n := range 3 {
				w.expect(id(1+n), fmt.Sprint("key", i), fmt.Sprint("value", i))
			}
		}
		w.waitUntilEqual(1, 2, 3)
	})
}

func TestRebalanceToNewNodeFailsNoOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		for i := range 500 {
			w.put(1, fmt.Sprint("old", i), fmt.Sprint("value", i))
		}

		l := w.startLoad(1)
		w.shared.add(4)
		w.start(4, newDiskInMemory(), 1)
		w.shared.place(func(p int) []id { return spread(1, 2, 3, 4)(p)[:3] })
		w.waitUntilPlaced(20 * time.Second)
		time.Sleep(time.Second)
		l.finishWithoutFailures()

		for i := range 500 {
			w.expect(4, fmt.Sprint("old", i), fmt.Sprint("value", i))
		}
		w.wait(5*time.Second, "each node drops its detached replicas", func() bool {
			for n := range w.nodes {
				for p := range w.replicas(n) {
					if !w.shared.latest().Rows[p].HasReplica(n) {
						return false
					}
				}
			}
			return true
		})
	})
}

//test:race
func TestHandoverFailsNoOperation(t *testing.T) {
	for name, start := range map[string]func(testing.TB) *world{"on disk": threeNodes, "in memory": threeNodesInMemory} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := start(t)
				defer w.close()
				l := w.startLoad(2)
				for round := range 12 {
					first := 1 + round%3
					order := []id{id(first), id(first%3 + 1), id((first+1)%3 + 1)}
					w.shared.place(func(int) []id { return order })
					w.waitUntilPlaced(10 * time.Second)
				}
				l.finishWithoutFailures()
				w.waitUntilEqual(1, 2, 3)
			})
		})
	}
}

func TestRestartOfAllNodesKeepsAcknowledgedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		l := w.startLoad(5)
		for round := range 3 {
			for i := range 50 {
				w.put(id(1+i%3), fmt.Sprint("kept", i), fmt.Sprint(round, " ", i))
			}
			var disks []*vfs.MemFS
			for n := id(1); n <= 3; n++ {
				disks = append(disks, w.kill(n))
			}
			time.Sleep(time.Second)
			for n := id(1); n <= 3; n++ {
				w.start(n, disks[n-1], partition.Incarnation(round+2))
			}
			for i := range 50 {
				w.expect(id(1+i%3), fmt.Sprint("kept", i), fmt.Sprint(round, " ", i))
			}
			w.waitUntilPlaced(20 * time.Second)
		}
		l.finish()
		w.waitUntilEqual(1, 2, 3)
	})
}

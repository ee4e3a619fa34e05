package host

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestTTLClockAdvancesWhileNodesAreStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		keys := make([]string, 30) // in most partitions
		for i := range keys {
			keys[i] = fmt.Sprint("key", i)
			w.putWithTTL(1, keys[i], "v", time.Minute)
		}

		// Node 1 restarts with a stored offset that is an hour ahead. It learns the TTL clock from the others.
		if err := w.node(1).cfg.Store.SetMeta(map[string][]byte{ttlOffsetKey: []byte("3600000000")}); err != nil {
			t.Fatal(err)
		}
		disk := w.kill(1)
		time.Sleep(10 * time.Second)
		w.start(1, disk, 2)
		time.Sleep(5 * time.Second)
		for _, key := range keys {
			w.expect(1, key, "v")
		}

		w.restartAll(20 * time.Second)
		for _, key := range keys {
			w.expect(2, key, "v")
		}

		w.restartAll(30 * time.Second)
		for _, key := range keys {
			w.expectNone(3, key)
		}
	})
}

// restartAll kills all nodes at once, and starts them again after the pause.
func (w *world) restartAll(pause time.Duration) {
	w.t.Helper()
	disks := make(map[id]*vfs.MemFS)
	for n := id(1); n <= 3; n++ {
		disks[n] = w.kill(n)
	}
	time.Sleep(pause)
	for n, disk := range disks {
		peer, _ := w.shared.latest().Peer(n)
		w.start(n, disk, peer.Incarnation+1)
	}
	w.waitUntilPlaced(20 * time.Second)
}

// A joining node does not know the TTL clock, and its wall clock may be wrong. It must not fall back on its wall clock
// while the other nodes are unreachable, because they would later adopt that time.
func TestTTLClockIsNotSetByJoiningNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 1})
		defer w.close()
		w.putWithTTL(1, "lock", "mine", 10*time.Minute)
		w.edit = func(c *Config) { c.TrustedWallClock = func() time.Time { return time.Now().Add(time.Hour) } }
		w.shared.add(2)
		w.net.cut(2, true)
		w.start(2, newDiskInMemory(), 1)
		time.Sleep(time.Minute)
		w.net.cut(2, false)
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		time.Sleep(time.Second)
		w.expect(2, "lock", "mine")
	})
}

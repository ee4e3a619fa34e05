package host

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// The watches of a node share their polls. These tests check that what one of them does, or watches, harms no other.

// remotePrimary returns a world in which node 2 leads all partitions, and each poll takes up to jitter longer. Only
// partition 0 has replicas on the nodes 3 and 4.
func remotePrimary(t *testing.T, jitter time.Duration) *world {
	tap := &pollTap{jitter: jitter, rand: rand.New(rand.NewPCG(1, 0))}
	w := &world{t: t, shared: newSharedMap(shape{partitions: 4, replicas: 3, nodes: 4}), net: newNetwork(7), nodes: make(map[id]*node)}
	w.edit = func(c *Config) { c.Net = tappedEndpoint{c.Net.(*endpoint), tap} }
	for _, id := range []id{1, 2, 3, 4} {
		w.start(id, nil, 1)
	}

	w.shared.place(func(p int) []id {
		if p == 0 {
			return []id{2, 3, 4}
		}
		return []id{2, 1}
	})
	w.waitUntilPlaced(10 * time.Second)
	return w
}

// servedKey returns a key that starts with prefix, outside partition 0.
func servedKey(w *world, prefix string) string {
	for w.partitionOf(prefix) == 0 {
		prefix += "x"
	}
	return prefix
}

// expectLagWithin writes some keys for a mirror, one after another, and waits for the event of each.
func expectLagWithin(m *mirror, limit time.Duration) {
	m.w.t.Helper()
	for i := range 10 {
		key := servedKey(m.w, fmt.Sprint(string(m.feed.Prefix), i))
		m.w.put(2, key, "v")
		m.w.wait(limit, "the event of "+key, func() bool { return m.takeCount(partition.EventPut) > 0 })
	}
}

// While a partition cannot be read, all watchers queue for their polls.
func TestBurstDoesNotDelayWatcherOfOtherKeys(t *testing.T) {
	for _, hasOutage := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := remotePrimary(t, 100*time.Millisecond)
			defer w.close()
			mirrors, stop := watchPrefixes(w, "quiet/", "0/", "1/", "2/", "3/", "4/", "5/", "6/", "7/")
			defer stop()
			time.Sleep(time.Second)

			if hasOutage {
				w.isolate(3, true)
				w.isolate(4, true)
				time.Sleep(5 * time.Second)
			}
			w.writeAll(1600, func(i int) partition.Op { // a hundred responses
				key := servedKey(w, fmt.Sprint(i%8, "/", i))
				return partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: make([]byte, 4000)}
			})

			expectLagWithin(mirrors[0], 2*time.Second)
		})
	}
}

func TestNewWatchersDoNotDelayExistingWatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := remotePrimary(t, 0)
		defer w.close()
		w.net.edit(func() { w.net.delay = 10 * time.Millisecond })
		mirrors, stop := watchPrefixes(w, "quiet/")
		defer stop()
		time.Sleep(time.Second)

		var newcomers sync.WaitGroup
		defer newcomers.Wait()
		for i := range 200 {
			newcomers.Go(func() {
				time.Sleep(time.Duration(i) * 5 * time.Millisecond)
				m := newMirror(w)
				m.feed = partition.Changefeed{Prefix: fmt.Append(nil, i), FromNow: true}
				defer m.start(1)()
				time.Sleep(200 * time.Millisecond)
			})
		}

		expectLagWithin(mirrors[0], 200*time.Millisecond)
	})
}

// A slow watcher replays a fast watcher's responses until it reaches their long poll, which a new watcher has cancelled
// meanwhile.
func TestSlowWatcherCatchesUpAfterSharedPollIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := remotePrimary(t, 0)
		defer w.close()
		defer newMirror(w).start(1)()
		slow := newMirror(w)
		stallsAt := time.Now().Add(time.Second)
		resumesAt := stallsAt.Add(3 * time.Second)
		slow.stall = func() {
			if time.Now().After(stallsAt) {
				time.Sleep(time.Until(resumesAt))
			}
		}
		defer slow.start(1)()
		time.Sleep(2 * time.Second)

		for i := range 20 { // a little more than its queue holds
			w.put(2, fmt.Sprint("key", i), strings.Repeat("v", 4000))
		}
		time.Sleep(time.Second)
		_, stop := watchPrefixes(w, "other/")
		defer stop()
		time.Sleep(2 * time.Second)

		w.put(2, "last", "v")
		slow.expectSameAs(2)
	})
}

// A poll waits for the commit of each key that is being written.
func TestHotKeysDoNotDelayWatcherOfOtherKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := remotePrimary(t, 0)
		defer w.close()
		w.net.edit(func() { w.net.delay = 5 * time.Millisecond })
		mirrors, stop := watchPrefixes(w, "quiet/", "hot/")
		defer stop()
		time.Sleep(time.Second)

		var writers sync.WaitGroup
		defer writers.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for i := range 100 {
			writers.Go(func() {
				for ctx.Err() == nil {
					w.put(2, servedKey(w, fmt.Sprint("hot/", i)), "v")
				}
			})
		}

		expectLagWithin(mirrors[0], 200*time.Millisecond)
	})
}

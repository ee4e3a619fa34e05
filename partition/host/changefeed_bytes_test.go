package host

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// These tests count the bytes of the polls between nodes. They must follow the changes, and not the number of watches.

func TestBurstIsFetchedOnceForAllWatchersOfItsPrefix(t *testing.T) {
	one := bytesOfBurst(t, 1)
	many := bytesOfBurst(t, 100)
	t.Logf("%d bytes for one watcher, and %d for 100", one, many)
	if many > 2*one {
		t.Error("want at most twice as many for 100")
	}
}

// bytesOfBurst writes many times what a queue holds. Each client takes a random time for each group of events.
func bytesOfBurst(t *testing.T, watchers int) (bytes int) {
	synctest.Test(t, func(t *testing.T) {
		tap := new(pollTap)
		w := threeNodesWithPolls(t, tap)
		defer w.close()
		var mirrors []*mirror
		for i := range watchers {
			r := rand.New(rand.NewPCG(1, uint64(i)))
			m := newMirror(w)
			m.stall = func() { time.Sleep(time.Duration(r.IntN(20_000)) * time.Microsecond) }
			mirrors = append(mirrors, m)
			defer m.start(1)()
		}
		time.Sleep(time.Second)
		tap.takeBytes()

		const keys = 500
		w.writeAll(keys, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: fmt.Append(nil, "key", i), Value: make([]byte, 2000)}
		})
		time.Sleep(2 * time.Second)
		bytes = tap.takeBytes()

		for i, m := range mirrors {
			if n := m.takeCount(partition.EventPut); n != keys {
				t.Errorf("watcher %d got %d puts, want each of %d once", i, n, keys)
			}
		}
	})
	return bytes
}

func TestIdleWatchesAddLittleTrafficPerChange(t *testing.T) {
	alone := bytesOfChange(t, 0)
	beside := bytesOfChange(t, 1000)
	t.Logf("%d bytes for a change, and %d beside 1,000 idle watches", alone, beside)
	if beside > 2*alone {
		t.Error("want at most twice as many beside the idle watches")
	}
}

// bytesOfChange returns the mean bytes for a change that one watcher wants.
func bytesOfChange(t *testing.T, idleWatches int) (bytes int) {
	synctest.Test(t, func(t *testing.T) {
		tap := new(pollTap)
		w := threeNodesWithPolls(t, tap)
		defer w.close()
		prefixes := []string{"busy/"}
		for i := range idleWatches {
			prefixes = append(prefixes, fmt.Sprint("users/", i, "/"))
		}
		mirrors, stop := watchPrefixes(w, prefixes...)
		defer stop()

		// It has a feed of its own, whose prefixes must not evict those of the others at the primaries.
		partial := newMirror(w)
		partial.feed = partition.Changefeed{Prefix: []byte("busy/"), Partitions: []partition.ID{0, 1, 2, 3, 4, 5, 6, 7}}
		defer partial.start(1)()
		time.Sleep(time.Second)

		const changes = 20
		write := func() {
			for i := range changes {
				w.put(1, fmt.Sprint("busy/", i), "v")
				time.Sleep(10 * time.Millisecond)
			}
		}
		write() // a poll is counted when it ends, and the first ones have the prefixes
		tap.takeBytes()
		write()
		bytes = tap.takeBytes() / changes

		mirrors[0].expectSameAs(1)
	})
	return bytes
}

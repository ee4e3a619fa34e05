package host

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// count counts through node 1, and calls meanwhile after each step.
func (w *world) count(l partition.Listing, meanwhile func()) (keys int, err error) {
	err = w.node(1).Count(w.t.Context(), l, func(some int) error {
		keys += some
		meanwhile()
		return nil
	})
	return keys, err
}

func TestCountMatchesListing(t *testing.T) {
	withAndWithoutIndex(t, standaloneWithTombstones, func(t *testing.T, w *world) {
		for _, key := range []string{"a", "a/1", "a/2", "a/3", "a/deleted", "b", "\xff\xff"} {
			w.put(1, key, "v")
		}
		w.del(1, "a/deleted")
		w.putWithTTL(1, "a/expired", "v", time.Second)
		w.node(1).replicas.states[partition.Of([]byte("a/expired"), 4)].nextExpiry.take() // so that the expirer leaves it to the count
		time.Sleep(2 * time.Second)
		for _, c := range []struct {
			prefix, after string
			want          int
		}{{"", "", 6}, {"a/", "", 3}, {"a/", "a/1", 2}, {"a/", "b", 0}, {"\xff", "", 1}, {"nobody", "", 0}} {
			if got, err := w.count(partition.Listing{Prefix: []byte(c.prefix), After: []byte(c.after)}, func() {}); err != nil || got != c.want {
				t.Errorf("%q after %q: got %d, %v, want %d", c.prefix, c.after, got, err, c.want)
			}
		}
	})
}

func TestLongCountSurvivesTimeoutAndHandover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = maxCountScanned + 3000
		w := &world{t: t, shared: newSharedMap(shape{partitions: 2, replicas: 2, nodes: 2}), net: newNetwork(7), nodes: make(map[id]*node)}
		defer w.close()
		w.start(1, nil, 1)
		w.start(2, nil, 1)
		w.setIndexed(true)
		w.writeAll(keys, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: fmt.Append(nil, i), Value: []byte("v")}
		})
		for i, indexed := range []bool{true, false} {
			w.setIndexed(indexed)
			steps := 0
			got, err := w.count(partition.Listing{}, func() {
				steps++
				w.shared.place(func(int) []id { return spread(2, 1)(i) })
				w.waitUntilPlaced(time.Minute)
				time.Sleep(2 * w.node(1).cfg.Timeout)
			})
			if err != nil || got != keys || steps < 2 {
				t.Errorf("got %d in %d steps, %v, want %d in several", got, steps, err, keys)
			}
		}
	})
}

func TestCountIsCompleteOrFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 4, replicas: 1, nodes: 2})
		defer w.close()
		w.shared.place(func(p int) []id { return []id{id(1 + p%2)} })
		w.waitUntilPlaced(10 * time.Second)
		w.kill(2)
		if _, err := w.count(partition.Listing{}, func() {}); !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("without half of the partitions: got %v", err)
		}
	})
}

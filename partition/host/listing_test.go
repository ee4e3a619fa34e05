package host

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// list returns the keys of which a node is primary.
func (w *world) list(id id) []string {
	w.t.Helper()
	var keys []string
	page, err := w.node(id).List(context.Background(), partition.Listing{Own: true, Bytes: 1 << 20})
	if err != nil || page.Next != nil {
		w.t.Fatalf("listed up to %q, %v", page.Next, err)
	}
	for _, item := range page.Items {
		keys = append(keys, string(item.Key))
	}
	return keys
}

func TestLocalListingReturnsExactlyTheKeysThatNodeLeads(t *testing.T) {
	withAndWithoutIndex(t, threeNodes, func(t *testing.T, w *world) {
		var want []string
		for i := range 1000 {
			key := fmt.Sprint("key", i)
			w.put(id(1+i%3), key, "v")
			if i%5 == 0 {
				w.del(1, key)
			} else {
				want = append(want, key)
			}
		}

		var got []string
		for n := id(1); n <= 3; n++ {
			keys := w.list(n)
			if len(keys) < 200 {
				t.Errorf("node %d lists %d keys", n, len(keys))
			}
			for _, key := range keys {
				if p := partition.Of([]byte(key), 16); w.shared.latest().Rows[p].Primary != n {
					t.Errorf("node %d lists %s of partition %d", n, key, p)
				}
			}
			got = append(got, keys...)
		}

		slices.Sort(got)
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("listed %d keys, want %d", len(got), len(want))
		}
	})
}

func TestListingFailsWithoutLease(t *testing.T) {
	withAndWithoutIndex(t, threeNodes, func(t *testing.T, w *world) {
		w.put(1, "key", "value")
		w.isolate(1, true)
		time.Sleep(2 * time.Second)
		_, err := w.node(1).List(t.Context(), partition.Listing{Own: true, Bytes: 1 << 20})
		if err == nil {
			t.Error("a node that is cut off lists its keys")
		}
	})
}

// If a partition cannot be read, the listing fails. The partition is never left out.
func TestListingFailsIfPartitionIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 4, replicas: 1, nodes: 2})
		defer w.close()
		w.shared.place(func(p int) []id { return []id{id(1 + p%2)} })
		w.waitUntilPlaced(10 * time.Second)
		w.setIndexed(true)
		for i := range 20 {
			w.put(1, fmt.Sprint("key", i), "v")
		}
		l := partition.Listing{Limit: 100, Bytes: 1 << 20}
		if page, err := w.node(1).List(t.Context(), l); err != nil || len(page.Items) != 20 || page.Next != nil {
			t.Errorf("got %d keys and %q, %v; want 20", len(page.Items), page.Next, err)
		}
		l.Partitions = []partition.ID{4}
		if _, err := w.node(1).List(t.Context(), l); !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("a partition that there is not: got %v", err)
		}
		w.kill(2)
		l.Partitions = nil
		if page, err := w.node(1).List(t.Context(), l); !errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("without the only replicas of half the partitions: got %d keys, %v", len(page.Items), err)
		}
	})
}

// Small values travel with their keys. The others are left out, and a page has few of them.
func TestListingOmitsLargeValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 4, replicas: 1, nodes: 2})
		defer w.close()
		w.shared.place(func(p int) []id { return []id{id(1 + p%2)} })
		w.waitUntilPlaced(10 * time.Second)
		w.setIndexed(true)
		sizes := map[string]int{"empty": 0, "small": 100, "middle": maxEagerValue + 1, "large": maxListedValue + 1}
		for key, size := range sizes {
			w.put(1, key, strings.Repeat("v", size))
		}
		page, err := w.node(2).List(t.Context(), partition.Listing{Values: true, Bytes: 2 << 20})
		if err != nil || len(page.Items) != len(sizes) {
			t.Fatalf("got %d keys, %v, want %d", len(page.Items), err, len(sizes))
		}
		for _, item := range page.Items {
			size := sizes[string(item.Key)]
			if item.LeftOut != (size > maxListedValue) || !item.LeftOut && len(item.Record.Value) != size {
				t.Errorf("%s: got %d bytes, left out: %t; want %d", item.Key, len(item.Record.Value), item.LeftOut, size)
			}
		}
		page, err = w.node(2).List(t.Context(), partition.Listing{Values: true, Bytes: 1000})
		if err != nil || len(page.Items) > 2 || page.Next == nil {
			t.Errorf("a page of 1,000 bytes: got %d keys and %q, %v", len(page.Items), page.Next, err)
		}
	})
}

// A page outlives its reads, so the store could reuse the memory of a value that was not copied.
func TestListedValuesDoNotShareMemoryWithStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 1, nodes: 1})
		defer w.close()
		w.waitUntilPlaced(10 * time.Second)
		w.setIndexed(true)
		values := []string{"small", strings.Repeat("v", 20_000)}
		for i, value := range values {
			w.put(1, fmt.Sprint(i), value)
		}

		for range 2 {
			page, err := w.node(1).List(t.Context(), partition.Listing{Values: true, Bytes: 1 << 20})
			if err != nil || len(page.Items) != len(values) {
				t.Fatalf("got %d keys, %v, want %d", len(page.Items), err, len(values))
			}
			for i, item := range page.Items {
				if string(item.Record.Value) != values[i] {
					t.Errorf("%s: got %.10q, want %.10q", item.Key, item.Record.Value, values[i])
				}
				clear(item.Record.Value)
			}
		}
	})
}

// A delete that has not reached all replicas may still be undone, so until then its key exists.
func TestListingKeepsKeyWithUncommittedDelete(t *testing.T) {
	withAndWithoutIndex(t, threeNodes, func(t *testing.T, w *world) {
		const key = "key"
		w.put(1, key, "value")
		primary := w.shared.latest().Rows[partition.Of([]byte(key), 16)].Primary
		w.net.cut(primary, true) // its leases stay valid for a while
		w.node(primary).raft.cut(true)
		brief, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		if _, _, err := w.node(primary).Write(brief, partition.Op{Kind: partition.OpDelete, Key: []byte(key)}); !errors.Is(err, partition.ErrUnknown) {
			t.Fatalf("the delete is not under way: %v", err)
		}
		listing, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		page, err := w.node(primary).List(listing, partition.Listing{Own: true, Bytes: 1 << 20})
		if err == nil && (len(page.Items) != 1 || string(page.Items[0].Key) != key) {
			t.Errorf("listed %v without %q", page.Items, key)
		}
		w.isolate(primary, false)
	})
}

// A listing must remove expired values before it can leave them out. Here thousands expire at once, and a
// write takes as long as in a busy cluster.
func TestListingProgressesDuringMassExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 2})
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		w.setIndexed(true)

		var puts []*partition.Request
		for i := range 5000 {
			op := partition.Op{Kind: partition.OpPut, Key: fmt.Appendf(nil, "session%04d", i), Value: []byte("v"), TTL: time.Minute}
			puts = append(puts, &partition.Request{Op: op})
		}
		w.node(1).Batch(t.Context(), puts)
		w.put(1, "stays", "v")

		w.net.edit(func() { w.net.delay = 100 * time.Millisecond })
		time.Sleep(time.Minute)

		var keys []string
		for l := (partition.Listing{Bytes: 64 << 10}); ; {
			page, err := w.node(2).List(t.Context(), l)
			if err != nil {
				t.Fatal(err)
			}
			for _, item := range page.Items {
				keys = append(keys, string(item.Key))
			}
			if l.After = page.Next; page.Next == nil {
				break
			}
		}

		if fmt.Sprint(keys) != "[stays]" {
			t.Errorf("listed: %v", keys)
		}
	})
}

// A listing must wait if a value has expired and cannot be removed now. It must not block other listings.
func TestWaitingListingDoesNotBlockOtherListings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 3, nodes: 3})
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2, 3} })
		w.waitUntilPlaced(10 * time.Second)
		w.setIndexed(true)
		w.putWithTTL(1, "session", "v", time.Second)
		w.put(1, "user", "v")

		w.kill(2)
		w.kill(3)
		w.shared.markDown(2, 3)
		time.Sleep(10 * time.Second)

		var waiting sync.WaitGroup
		for range runtime.GOMAXPROCS(0) {
			waiting.Go(func() {
				if page, err := w.node(1).List(t.Context(), partition.Listing{Bytes: 1000}); err == nil {
					t.Errorf("a value has expired that cannot be removed, and the listing has %v", page.Items)
				}
			})
		}
		time.Sleep(time.Second)

		start := time.Now()
		page, err := w.node(1).List(t.Context(), partition.Listing{Prefix: []byte("user"), Bytes: 1000})
		if took := time.Since(start); err != nil || len(page.Items) != 1 || took > time.Second {
			t.Errorf("after %v: %d keys, %v", took, len(page.Items), err)
		}
		waiting.Wait()
	})
}

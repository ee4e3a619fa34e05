package host

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
)

// page returns a page through node 1.
func (w *world) page(l partition.Listing) partition.Page {
	w.t.Helper()
	page, err := w.node(1).List(w.t.Context(), l)
	if err != nil {
		w.t.Fatal(err)
	}
	return page
}

// pages returns the items of all pages.
func (w *world) pages(l partition.Listing) (items []partition.Listed) {
	w.t.Helper()
	for {
		page := w.page(l)
		items = append(items, page.Items...)
		if l = merge.Rest(&l, page.Next); page.Next == nil {
			return items
		}
	}
}

func TestExportHasBoundedReadAmplification(t *testing.T) {
	for size, keys := range map[int]int{3000: 4000, 30_000: 800, 100_000: 200} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, disk := meteredNode(t, 128)
				defer w.close()
				w.setIndexed(true)
				w.writeAll(keys, func(i int) partition.Op {
					return partition.Op{Kind: partition.OpPut, Key: fmt.Appendf(nil, "key%05d", i), Value: randomBytes(i, size)}
				})

				for _, indexed := range []bool{true, false} {
					w.setIndexed(indexed)
					returned := 0
					read := disk.cost(func() {
						for _, item := range w.pages(partition.Listing{Values: true, Bytes: 128 << 10}) {
							if returned += len(item.Record.Value); item.LeftOut {
								value, _ := w.get(1, string(item.Key))
								returned += len(value)
							}
						}
					})

					t.Logf("read %d bytes for %d", read, returned)
					if returned != keys*size || read > 3*returned {
						t.Errorf("read %d bytes to return %d, want at most 3 times %d", read, returned, keys*size)
					}
				}
			})
		})
	}
}

func TestReadAheadScansDeletedKeysOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const jobs, left = 4000, 10
		w, disk := meteredNode(t, 16)
		defer w.close()
		w.setIndexed(false)
		job := func(i int) []byte { return fmt.Appendf(nil, "jobs/%05d", i) }
		w.writeAll(jobs, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: job(i), Value: randomBytes(i, 2000)}
		})
		w.put(1, "inbox/1", "v")
		view := w.node(1).cfg.Store.View(w.node(1).replicas.slot(0)) // so that no compaction drops the deleted keys
		defer view.Close()
		w.writeAll(jobs-left, func(i int) partition.Op { return partition.Op{Kind: partition.OpDelete, Key: job(i)} })

		var page partition.Page
		beside := disk.cost(func() { page = w.page(partition.Listing{Prefix: []byte("inbox/"), Bytes: 1 << 20}) })
		if len(page.Items) != 1 {
			t.Errorf("inbox/ has %d keys, want 1", len(page.Items))
		}
		head := partition.Listing{Prefix: []byte("jobs/"), Limit: 1, Bytes: 1 << 20}
		walk := disk.cost(func() { w.page(head) })
		if beside > walk/4 {
			t.Errorf("the prefix in front of the deleted keys costs %d bytes, and walking them %d", beside, walk)
		}
		polls := 0
		for i := jobs - left; i < jobs; i++ {
			polls += disk.cost(func() { page = w.page(head) })
			if len(page.Items) != 1 || !slices.Equal(page.Items[0].Key, job(i)) {
				t.Fatalf("job %d is not the head of the queue", i)
			}
			w.del(1, string(job(i)))
		}
		t.Logf("bytes read: %d beside the deleted keys, %d for the first poll, %d for the others", beside, walk, polls)
		if polls > walk/2 {
			t.Errorf("%d more polls read %d bytes, and the first one %d", left, polls, walk)
		}
	})
}

func TestDeletingJustListedKeysReadsLittleFromDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, disk := meteredNode(t, 64)
		defer w.close()
		w.setIndexed(false)
		key := func(i int) []byte { return fmt.Appendf(nil, "key%05d", i) }
		w.writeAll(4000, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: key(i), Value: randomBytes(i, 3000)}
		})
		var page partition.Page
		listing := disk.cost(func() { page = w.page(partition.Listing{Limit: 1000, Bytes: 1 << 20}) })
		deleting := disk.cost(func() {
			w.writeAll(len(page.Items), func(i int) partition.Op { return partition.Op{Kind: partition.OpDelete, Key: page.Items[i].Key} })
		})
		if deleting > listing/4 {
			t.Errorf("listing %d keys read %d bytes, and deleting them %d", len(page.Items), listing, deleting)
		}
	})
}

// A former primary catches up by chunks, in the same slot, and may then serve again.
func TestReadAheadIsInvalidatedByWrites(t *testing.T) {
	const slot = 1
	key := []byte("k")
	entry := func(kind partition.EntryKind, key []byte) []partition.Entry {
		return []partition.Entry{{Kind: kind, Key: key}}
	}
	newRange := func() *cachedRange {
		return &cachedRange{from: key, slot: slot, records: []cachedRecord{{key: key}}}
	}

	for name, tt := range map[string]struct {
		write replica.Write
		keeps bool
	}{
		"a put of a later key": {replica.Write{Entries: entry(partition.EntryPut, []byte("z"))}, true},
		"a put":                {replica.Write{Entries: entry(partition.EntryPut, key)}, false},
		"a delete":             {replica.Write{Entries: entry(partition.EntryDelete, key)}, false},
		"a chunk":              {replica.Write{Chunk: &replica.Chunk{}}, false},
		"a drop":               {replica.Write{Drop: true}, false},
	} {
		beingRead := newRange()
		cache := &readAhead{ranges: []*cachedRange{newRange()}, filling: []*cachedRange{beingRead}}

		cache.stored(&tt.write)
		cache.add(beingRead, readAheadBytes)

		if _, found, _ := cache.get(slot, key); found != tt.keeps {
			t.Errorf("after %s: the record is cached: %t, want %t", name, found, tt.keeps)
		}
	}
}

func TestReadAheadReadsNoValuesForKeyListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const partitions, size = 64, 60_000
		w, disk := meteredNode(t, partitions)
		defer w.close()
		w.setIndexed(false)
		w.writeAll(300, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: fmt.Appendf(nil, "key%05d", i), Value: randomBytes(i, size)}
		})
		if read := disk.cost(func() { w.page(partition.Listing{Limit: 10, Bytes: 1 << 20}) }); read > partitions*size/4 {
			t.Errorf("a page of 10 keys read %d bytes", read)
		}
	})
}

// Otherwise the ranges that were sized for fewer primaries would exceed readAheadBytes together with the new ones.
func TestReadAheadIsEmptiedWhenNodeGetsMorePrimaries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		w.setIndexed(false)
		w.put(1, "k", "v")
		cachedRanges := func() (ranges int) {
			for i := range w.node(1).replicas.states {
				cache := &w.node(1).replicas.states[i].readAhead
				cache.mu.Lock()
				ranges += len(cache.ranges)
				cache.mu.Unlock()
			}
			return ranges
		}

		w.page(partition.Listing{Values: true, Bytes: 1 << 20})
		before := cachedRanges()
		w.isolate(2, true)
		time.Sleep(10 * time.Second)
		if after := cachedRanges(); before == 0 || after != 0 {
			t.Errorf("got %d cached ranges before the failover and %d after it, want some and then none", before, after)
		}
	})
}

func TestOnlyNextPageOfExportSkipsKeyIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := meteredNode(t, 64)
		defer w.close()
		w.setIndexed(true)
		w.writeAll(3*maxLookups, func(i int) partition.Op {
			return partition.Op{Kind: partition.OpPut, Key: fmt.Appendf(nil, "key%05d", i), Value: []byte("v")}
		})
		export := partition.Listing{Values: true, Bytes: 128 << 10}
		next := merge.Rest(&export, w.page(export).Next)
		short := next
		short.Limit = 10

		for name, tt := range map[string]struct {
			listing partition.Listing
			skips   bool
		}{
			"the next page":           {next, true},
			"a short page":            {short, false},
			"a poll for further keys": {merge.Rest(&export, []byte("key99999")), false},
		} {
			routes := w.node(1).router.Routes()
			r, err := w.node(1).listings.newPageReader(rpc.NewCaller(t.Context()), routes, &tt.listing, routes.Version)
			if err != nil {
				t.Fatal(err)
			}
			index, err := r.openIndex()
			if skips := index == nil && r.scanned == 0; skips != tt.skips || err != nil {
				t.Errorf("%s skips the index: %t (error: %v), want %t", name, skips, err, tt.skips)
			}
			r.close()
		}
	})
}

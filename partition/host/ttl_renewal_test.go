package host

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// A renewal writes the value again, so it takes as much memory as a PUT. But its client sends no value, and can request
// hundreds of renewals at once.
func TestRenewalsOfLargeValuesShareMemoryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1 << 20
		w := &world{t: t, shared: newSharedMap(shape{partitions: 1, replicas: 2, nodes: 2}), net: newNetwork(7), nodes: make(map[id]*node)}
		defer w.close()
		w.edit = func(c *Config) { c.ReplyBytes = size }
		for n := id(1); n <= 2; n++ {
			w.start(n, newDiskInMemory(), 1)
		}
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		value := strings.Repeat("v", size)
		w.putWithTTL(1, "large", value, time.Minute)
		w.net.edit(func() { w.net.delay = 100 * time.Millisecond })
		var renewals sync.WaitGroup
		for range 10 {
			renewals.Go(func() { w.write(2, partition.Op{Kind: partition.OpRenew, Key: []byte("large"), TTL: time.Hour}) })
		}
		time.Sleep(150 * time.Millisecond) // all are at the primary, and the first ones at the follower
		if s := w.node(1).Status(); s.Waiting == 0 || s.WaitingBytes > 2*size {
			t.Errorf("%d renewals hold %d bytes, want some and up to %d", s.Waiting, s.WaitingBytes, 2*size)
		}
		renewals.Wait()
		time.Sleep(time.Minute)
		w.expect(2, "large", value)
	})
}

// A session is renewed with each request, and lives for a day after the last one. Only its current expiry is indexed.
func TestRenewalLeavesOneExpiryIndexEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		w.putWithTTL(1, "renewed", "v", 24*time.Hour)
		w.putWithTTL(1, "written", "v", 24*time.Hour)
		for range 10 {
			time.Sleep(2 * time.Minute)
			w.write(2, partition.Op{Kind: partition.OpRenew, Key: []byte("renewed"), TTL: 24 * time.Hour})
			w.putWithTTL(2, "written", "v", 24*time.Hour)
		}
		w.wait(time.Second, "all replicas index one expiry for each value", func() bool {
			return w.indexedExpiries(1) == 2 && w.indexedExpiries(2) == 2 && w.indexedExpiries(3) == 2
		})
	})
}

// A renewal reads the record and its large value separately. After a put in between, the two would not match.
func TestRenewalRejectsValueOfDifferentVersion(t *testing.T) {
	h := openTransferSource(t)
	key, op := []byte("k"), &partition.Op{Kind: partition.OpRenew, Key: []byte("k")}
	h.do(t, partition.OpPut, "k", make([]byte, 1<<20))
	seen, err := h.executor.readForWrite(0, op)
	if err != nil || seen.Record.LeftOut == 0 {
		t.Fatalf("the first read has left out %d bytes, error %v; want the value left out", seen.Record.LeftOut, err)
	}
	h.do(t, partition.OpPut, "k", []byte("newer"))
	var renewed renewedValue
	defer renewed.release(h.replies)

	if err := renewed.load(h.executor, rpc.NewCaller(t.Context()), 0, key, &seen); err != errBusyKey {
		t.Errorf("got the value %.20q and %v, want %v", seen.Record.Value, err, errBusyKey)
	}
}

//go:build bench

package host

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// TestAgingOnColdDisk runs a mixed load at constant size for a simulated hour, and prints what a call costs as the store
// ages. The first row starts from fully compacted tables, and without receipts.
func TestAgingOnColdDisk(t *testing.T) {
	const rows, rowLength = 6, 10 * time.Minute
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		files := &storagetest.CountingFS{FS: vfs.Default}
		n := startColdNode(t, sessionSet{sessions: 300_000, partitions: 16, ttl: 50 * time.Minute}, files, dir)
		defer n.close()
		n.restartAfter(func() { time.Sleep(time.Until(n.firstExpiry)) })

		load := &steadyLoad{coldNode: n, end: time.Now().Add(rows * rowLength)}
		load.start()
		defer load.running.Wait()

		fmt.Printf("%8s%10s%12s%14s%10s%10s%10s%8s\n", "minutes", "calls/s", "reads/call", "written/call", "µs/call", "disk MB", "heap MB", "lag")
		for row := range rows {
			reads, written, cpu := n.disk.Reads.Load(), files.BytesWritten.Load(), harness.CPUTime()
			time.Sleep(rowLength)

			calls := float64(load.calls.Swap(0))
			stored, err := files.TableBytes(dir)
			succeed(t, err)
			fmt.Printf("%8.0f%10.0f%12.2f%14.0f%10.0f%10.0f%10.0f%8v\n", float64(row+1)*rowLength.Minutes(), calls/rowLength.Seconds(),
				float64(n.disk.Reads.Load()-reads)/calls, float64(files.BytesWritten.Load()-written)/calls,
				float64((harness.CPUTime()-cpu).Microseconds())/calls, float64(stored)/1e6, float64(liveHeapBytes())/1e6,
				n.node(1).Status().ExpiryLag.Round(time.Millisecond))
		}
	})
}

// steadyLoad makes each kind of call at a fixed rate, and adds as many keys as expire or are deleted.
type steadyLoad struct {
	*coldNode
	end     time.Time
	calls   atomic.Int64
	running sync.WaitGroup
}

func (l *steadyLoad) start() {
	const activeSessions, queueLength = 3000, 100
	value := make([]byte, sessionBytes)
	large := randomBytes(1, 2*storage.SegmentBytes)
	put := func(key []byte, value []byte, ttl time.Duration) partition.Op {
		return partition.Op{Kind: partition.OpPut, Key: key, Value: value, TTL: ttl}
	}
	anySession := func() []byte { return l.key(rand.IntN(l.sessions)) }

	// A new session sorts beside an old one, and is as hard to compress.
	l.every(l.ttl/time.Duration(l.sessions), func(i int) {
		l.write(1, put(fmt.Append(anySession(), i), randomBytes(i, sessionBytes), l.ttl))
	})
	l.every(10*time.Millisecond, func(int) { l.get(1, string(anySession())) })
	l.every(20*time.Millisecond, func(i int) {
		key := l.key(i % activeSessions * (l.sessions / activeSessions))
		l.write(1, partition.Op{Kind: partition.OpRenew, Key: key, TTL: l.ttl})
	})

	// These leave something behind: receipts, intents, stale expiries, marks of segments, and deletes before a queue's head.
	l.every(20*time.Millisecond, func(i int) {
		l.transact(fmt.Sprint(i), put(fmt.Append(nil, "once/", i%1000), value, 0))
	})
	l.every(100*time.Millisecond, func(i int) {
		l.transact("", put(fmt.Append(nil, "from/", i%1000), value, time.Hour), put(fmt.Append(nil, "to/", i%1000), value, 0))
	})
	l.every(100*time.Millisecond, func(i int) {
		key := fmt.Append(nil, "kept/", i%1000)
		l.write(1, put(key, value, time.Minute))
		l.write(1, put(key, value, 0))
	})
	l.every(time.Second, func(i int) { l.write(1, put(fmt.Append(nil, "large/", i), large, time.Minute)) })
	l.every(200*time.Millisecond, func(i int) {
		l.write(1, put(fmt.Appendf(nil, "queue/%08d", i+queueLength), value, 0))
		l.page(partition.Listing{Prefix: []byte("queue/"), Limit: 1, Bytes: 1 << 20})
		l.del(1, fmt.Sprintf("queue/%08d", i))
	})
	l.every(time.Second, func(int) { l.page(partition.Listing{After: anySession(), Limit: 20, Bytes: 1 << 20}) })

	// A whole node does this, too.
	l.every(2*time.Second, func(int) {
		if err := l.node(1).cfg.Store.Reclaim(l.t.Context(), false); err != nil {
			l.t.Error(err)
		}
	})
}

// every makes a call at that interval, and catches up after a slow one.
func (l *steadyLoad) every(interval time.Duration, call func(i int)) {
	l.running.Go(func() {
		for i, next := 0, time.Now(); next.Before(l.end); i, next = i+1, next.Add(interval) {
			time.Sleep(time.Until(next))
			call(i)
			l.calls.Add(1)
		}
	})
}

func (l *steadyLoad) transact(idempotencyKey string, ops ...partition.Op) {
	req := &txn.Request{IdempotencyKey: idempotencyKey}
	for _, op := range ops {
		req.Operations = append(req.Operations, txn.Operation{Op: op})
	}
	if _, err := l.node(1).Transact(l.t.Context(), req); err != nil {
		l.t.Error(err)
	}
}

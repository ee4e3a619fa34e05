package host

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
)

// coldNode is a standalone node that stores sessions on a simulated cloud disk. Its cache holds a twelfth of the data.
type coldNode struct {
	*world
	sessionSet
	disk       *storagetest.ColdFS
	cacheBytes int64
	fsyncTime  atomic.Int64
}

// startColdNode starts a node whose sessions begin to expire in an hour.
func startColdNode(t *testing.T, set sessionSet, fs vfs.FS, dir string) *coldNode {
	set.firstExpiry = time.Now().Add(time.Hour)
	n := &coldNode{sessionSet: set, disk: &storagetest.ColdFS{FS: fs}, cacheBytes: set.build(t, fs, dir) / 12}
	n.fsyncTime.Store(int64(2 * time.Millisecond))
	n.world = &world{t: t, net: newNetwork(7), nodes: make(map[id]*node)}
	n.edit = func(c *Config) {
		succeed(t, c.Store.Close())
		store, err := storage.Open(storage.Options{
			Dir: dir, FS: n.disk, CacheBytes: n.cacheBytes, Memory: min(max(n.cacheBytes, 3<<20), 96<<20), Logger: slog.New(slog.DiscardHandler),
			AwaitSync: func() error { time.Sleep(time.Duration(n.fsyncTime.Load())); return nil },
		})
		succeed(t, err)
		c.Store = store
	}
	n.open()
	return n
}

func (n *coldNode) open() {
	n.shared = newSharedMap(shape{partitions: n.partitions, replicas: 1, nodes: 1})
	n.start(1, nil, 1)
	n.put(1, "ready", "")
	n.disk.IsCold.Store(true)
}

// close lets the running reads finish before it stops the node. Pebble would wait for them under a mutex, which stops
// simulated time.
func (n *coldNode) close() {
	n.disk.IsCold.Store(false)
	time.Sleep(100 * time.Millisecond)
	n.world.close()
}

func (n *coldNode) restartAfter(meanwhile func()) {
	n.close()
	meanwhile()
	n.net = newNetwork(7)
	n.open()
}

// coldRate is the result of a load on a coldNode.
type coldRate struct {
	keys, reads int64
	took, p99   time.Duration
}

// ofDisk returns the rate of keys as a fraction of the disk's IOPS limit.
func (r coldRate) ofDisk() float64 {
	return float64(r.keys) / r.took.Seconds() / storagetest.ReadsPerSecond
}

// load runs call in a loop on each client for the given time. call returns the number of keys that it handled. A single
// client pauses between calls, so that the disk is nearly idle.
func (n *coldNode) load(clients int, length time.Duration, call func() int) coldRate {
	start, reads := time.Now(), n.disk.Reads.Load()
	latencies := make([][]time.Duration, clients)
	var keys atomic.Int64
	var running sync.WaitGroup
	for i := range clients {
		running.Go(func() {
			for time.Since(start) < length {
				began := time.Now()
				keys.Add(int64(call()))
				latencies[i] = append(latencies[i], time.Since(began))
				if clients == 1 {
					time.Sleep(5 * time.Millisecond)
				}
			}
		})
	}
	running.Wait()

	all := slices.Concat(latencies...)
	slices.Sort(all)
	return coldRate{keys.Load(), n.disk.Reads.Load() - reads, time.Since(start), all[len(all)*99/100]}
}

// putNew returns a call that writes a batch of new keys.
func (n *coldNode) putNew(count int, ttl time.Duration) func() int {
	return func() int {
		requests := make([]*partition.Request, count)
		for i := range requests {
			key := fmt.Appendf(nil, "ses/%016x%016x", rand.Uint64(), rand.Uint64())
			requests[i] = &partition.Request{Op: partition.Op{Kind: partition.OpPut, Key: key, Value: make([]byte, sessionBytes), TTL: ttl}}
		}
		n.batch(1, requests...)
		return count
	}
}

// listPages returns a call that lists the next page.
func (n *coldNode) listPages(l partition.Listing) func() int {
	l.After = n.key(rand.IntN(n.sessions / 2))
	l.Bytes = 1 << 20
	return func() int {
		page, err := n.node(1).List(n.t.Context(), l)
		if err != nil {
			n.t.Error(err)
		}
		l.After = page.Next
		return len(page.Items)
	}
}

// entries returns the number of log entries written so far.
func (n *coldNode) entries() (count int64) {
	h := n.node(1)
	for p := range n.partitions {
		position, _ := h.cfg.Store.Position(h.replicas.slot(partition.ID(p)))
		count += int64(position.Last.Seq)
	}
	return count
}

// lockLateness returns how long after its expiry a lock's waiter is woken, up to a minute.
func (n *coldNode) lockLateness() time.Duration {
	n.putWithTTL(1, "lock", "mine", time.Second)
	expiry := time.Now().Add(time.Second)
	select {
	case <-n.await(n.t.Context(), 1, partition.Wait{Key: []byte("lock"), Absent: true, Writes: true}):
	case <-time.After(time.Minute):
	}
	return time.Since(expiry)
}

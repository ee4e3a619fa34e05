package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// The disks of these tests have their reserves in proportion to a real one's, at the size of a few values.
// Once such a small store has flushed, its recycled WAL files double the estimated size of its replicas. Even then, what a
// node holds stays below the MiB to which the status rounds.
const (
	testValue   = 4608
	testDisk    = 128 * testValue
	testReserve = testDisk / 8
)

// sizedDisk is a disk on which a node's live data take space, and of its files nothing else does.
type sizedDisk struct {
	vfs.FS
	node func() *Node
	size atomic.Int64
	// foreign is what other programs take.
	foreign atomic.Int64
	// minFree is the least free space that the node has seen.
	minFree atomic.Int64
}

func (d *sizedDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	size := d.size.Load()
	free := size - d.foreign.Load()
	if n := d.node(); n != nil {
		if h := n.Membership().Host(); h != nil && h.Map() != nil {
			for p := range h.Map().Rows {
				_, bytes := h.Usage(partition.ID(p))
				free -= bytes
			}
		}
	}
	d.minFree.Store(min(d.minFree.Load(), free))
	return vfs.DiskUsage{AvailBytes: uint64(max(free, 0)), TotalBytes: uint64(size)}, nil
}

// leaveFree lets other programs take all but so many bytes, and waits until the node has noticed.
func (d *sizedDisk) leaveFree(bytes int64) {
	usage, _ := d.GetDiskUsage("")
	d.foreign.Add(int64(usage.AvailBytes) - bytes)
	time.Sleep(5 * time.Second)
}

// startSized starts a node with a disk of that size, which joins node a.
func (c *cluster) startSized(name string, size int64, options ...func(*Config)) *sizedDisk {
	d, dir := &sizedDisk{FS: vfs.NewMem(), node: func() *Node { return c.node(name) }}, memoryDir(c.t)
	d.size.Store(size)
	d.minFree.Store(size)
	c.start(name, append(options, func(cfg *Config) {
		cfg.DataDir, cfg.FS, cfg.ReplaceAfter, cfg.DiskReserve, cfg.RepairReserve = dir, d, 10*time.Second, testReserve, testReserve
	})...)
	if name != "a" {
		c.join(name, "a")
	}
	return d
}

// fill writes values that do not compress, one every pause.
func (c *cluster) fill(keys []string, pause time.Duration) {
	c.t.Helper()
	random, value := rand.NewChaCha8([32]byte{}), make([]byte, testValue)
	for _, key := range keys {
		random.Read(value)
		c.put("a", key, string(value))
		time.Sleep(pause)
	}
}

// awaitStatus waits until node a's summary, reasons and notes have all these words.
func (c *cluster) awaitStatus(words ...string) (s *status.Status) {
	c.t.Helper()
	c.eventually(3*time.Minute, "in the status", func() error {
		s = c.status("a")
		text := fmt.Sprint(s.Health, s.Summary, s.Reasons, s.Notes)
		for _, word := range words {
			if !strings.Contains(text, word) {
				time.Sleep(time.Second)
				return fmt.Errorf("no %q in %s", word, text)
			}
		}
		return nil
	})
	return s
}

// expectStableMap checks that the map stops changing, and that every partition then accepts writes.
func (c *cluster) expectStableMap() {
	c.t.Helper()
	// A raise of a limit that proves wrong is retried with a backoff, which starts at 10 seconds.
	const quiet, limit = 25 * time.Second, 10 * time.Minute
	version, since := c.node("a").Ring().Version, time.Now()
	for began := since; time.Since(since) < quiet; time.Sleep(time.Second) {
		if now := c.node("a").Ring().Version; now != version {
			version, since = now, time.Now()
		}
		if time.Since(began) > limit {
			c.t.Fatalf("the map does not come to rest: ring version %d", version)
		}
	}
	c.putAll("a", numbered("small", 100), "v")
}

// startNearlyFull starts four nodes whose disks are 70 % full.
func (c *cluster) startNearlyFull(partitions int) map[string]*sizedDisk {
	c.partitions = partitions
	disks := make(map[string]*sizedDisk)
	for _, name := range []string{"a", "b", "c", "d"} {
		disks[name] = c.startSized(name, testDisk)
	}
	c.fill(numbered("k", 118), 0)
	time.Sleep(12 * time.Second) // until the store's estimates are exact
	return disks
}

func TestRebuildingReplicasStopsBeforeUsingReservedDiskSpace(t *testing.T) {
	runSim(t, func(c *cluster) {
		// As on a real disk, a chunk is far smaller than the repair reserve.
		disks := c.startNearlyFull(256)
		s := c.awaitStatus("healthy", "if any node is lost, the other nodes need up to")
		if s.Keys == nil || *s.Keys != 118 || len(s.Shortfalls) != 4 {
			t.Errorf("the status has the shortfalls %+v, and a has %+v; want 4, and 118 keys in all", s.Shortfalls, s.Nodes[0].Replicas)
		}
		c.stop("d")
		c.awaitStatus("the others rebuild its replicas if it is not back in", ", but need about 1 MiB more space for that; add a node")
		c.awaitStatus("degraded", "all keys can be read and written",
			"for space to build a replica: the nodes' free space is short by about 1 MiB", "left on a, b, c")
		c.expectStableMap()
		for _, name := range []string{"a", "b", "c"} {
			if err, free := c.node(name).Ready(), disks[name].minFree.Load(); err != nil || free < testReserve {
				t.Errorf("%s had only %d bytes free, and says %v", name, free, err)
			}
			disks[name].size.Store(2 * testDisk)
		}
		c.awaitStatus("all keys can be read and written[d has been down")
	})
}

// Clients fill the other nodes' disks after the leave has passed its free-space check.
func TestLeaverKeepsReplicasThatDoNotFitElsewhere(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startNearlyFull(64)
		leaver := c.node("d").Membership()
		if err := leaver.Raft.Propose(context.Background(), &fsm.RemovePeer{ID: leaver.Record.Node}); err != nil {
			t.Fatal(err)
		}
		c.awaitStatus("for space to build a replica")
		c.expectStableMap()
		if s := c.status("a"); len(s.Lacking) > 0 || len(s.Nodes) != 4 {
			t.Fatalf("%d nodes, and replicas are lacking: %v", len(s.Nodes), s.Lacking)
		}
		c.startSized("e", testDisk)
		c.eventually(3*time.Minute, "gone", func() error {
			if c.node("a").Ring().HasPeer(leaver.Record.Node) {
				return errors.New("d is still a peer")
			}
			return nil
		})
	})
}

func TestReplicasMoveFromSmallNodesToLargeOnes(t *testing.T) {
	for _, sizes := range [][]int64{{4, 4, 1, 1}, {4, 4, 4, 1}}[:soak.Size(1, 2)] {
		runSim(t, func(c *cluster) {
			c.partitions = 32
			for i, size := range sizes {
				c.startSized(string(rune('a'+i)), size*testDisk)
			}
			c.fill(numbered("k", 170), 500*time.Millisecond) // an even share of that is a whole small disk
			c.expectStableMap()
			if s := c.status("a"); s.Health != status.Healthy || !s.Settled || s.Nodes[3].Limit == nil || s.Nodes[3].ReplicaCount > *s.Nodes[3].Limit {
				t.Errorf("%v: the cluster is %s: %s %q; d is %+v", sizes, s.Health, s.Summary, s.Reasons, s.Nodes[3])
			}
		})
	}
}

// No other node can take over the full node's replicas. Unless it discards some, all of them stay out of sync.
func TestFullNodeDiscardsStaleReplicas(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startSized("a", 4*testDisk)
		c.startSized("b", 4*testDisk)
		c.startSized("c", testDisk)
		c.fill(numbered("k", 140), 50*time.Millisecond)
		c.eventually(3*time.Minute, "in sync with what fits", func() error {
			time.Sleep(time.Second)
			if small := c.status("a").Nodes[2]; small.NotReady != "" || small.ReplicaCount < c.partitions/2 || small.ReplicaCount != small.Target {
				return fmt.Errorf("c has %d of %d replicas, and says %q", small.ReplicaCount, small.Target, small.NotReady)
			}
			return nil
		})
	})
}

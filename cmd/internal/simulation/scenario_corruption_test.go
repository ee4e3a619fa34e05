package simulation

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// startDamaged starts a standalone node with one partition, and damages its disk at these shares of its data. It returns
// the keys that clients can still read, with their values.
func (c *cluster) startDamaged(name string, keys, valueBytes int, places ...float64) map[string]string {
	c.t.Helper()
	c.partitions = 1
	files := vfs.NewMem()
	disk := c.diskOf(files)
	dir := datadir.StoreDir(c.start(name, disk).DataDir())
	values := c.putIncompressible(name, keys, valueBytes)

	c.stop(name)
	table := largestTable(c.t, files, dir)
	for _, share := range places {
		table[int(share*float64(len(table)))] ^= 1
	}
	c.start(name, disk)

	for key := range values {
		ctx, cancel := timeout(time.Second)
		if _, err := read(ctx, c.node(name), key); err != nil {
			delete(values, key)
		}
		cancel()
	}
	if len(values) == keys || len(values) < keys/2 {
		c.t.Fatalf("%d of %d keys are readable, want most", len(values), keys)
	}
	return values
}

// putIncompressible writes keys through a node, and returns them with their values.
func (c *cluster) putIncompressible(name string, keys, valueBytes int) map[string]string {
	values := make(map[string]string)
	value := make([]byte, valueBytes)
	random := rand.NewChaCha8([32]byte{}) // so that the values take most of the table
	for _, key := range numbered("key", keys) {
		random.Read(value)
		values[key] = string(value)
		c.put(name, key, values[key])
	}
	return values
}

// largestTable returns the bytes of a stopped store's largest table. They are not a copy.
func largestTable(t *testing.T, fs *vfs.MemFS, dir string) []byte {
	t.Helper()
	names, err := fs.List(dir)
	var largest []byte
	for _, name := range names {
		if content, _ := fs.UnsafeGetFileDataBuffer(fs.PathJoin(dir, name)); strings.HasSuffix(name, ".sst") && len(content) > len(largest) {
			largest = content
		}
	}
	if len(largest) == 0 {
		t.Fatalf("no tables in %s: %v", dir, err)
	}
	return largest
}

// The corrupt block holds either many small values, or one large value that is stored separately from its key.
func TestMergeSkipsCorruptRangesAndImportsTheRest(t *testing.T) {
	for _, valueBytes := range []int{500, 4000, 9000} {
		t.Run(fmt.Sprint(valueBytes, " bytes"), func(t *testing.T) {
			runSim(t, func(c *cluster) {
				readable := c.startDamaged("b", 100, valueBytes, 0.2, 0.6)
				c.start("a", inMemoryByChoice)

				report := c.join("b", "a")

				if report.Imported != len(readable) || report.Damaged != 2 {
					t.Errorf("got %+v, want %d keys and 2 damaged ranges", report, len(readable))
				}
				for key, value := range readable {
					c.expectAll([]string{key}, value, "a")
				}
			})
		})
	}
}

func TestCorruptionOfOnlyReplicaIsReported(t *testing.T) {
	runSim(t, func(c *cluster) {
		readable := c.startDamaged("a", 64, 4000, 0.5)

		if _, err := c.node("a").Table().List(c.ctx, partition.Listing{Bytes: 1 << 20}); !errors.Is(err, partition.ErrOnlyReplicaCorrupt) {
			t.Errorf("a listing gets %v", err)
		}
		lost := slices.DeleteFunc(numbered("key", 64), func(key string) bool { return readable[key] != "" })
		_, err := c.client("a").Do("GET", "/db/"+lost[0], nil)
		if got := fmt.Sprint(err); !strings.Contains(got, "see dht status") || strings.Contains(got, "try again") {
			t.Errorf("a damaged key gets %q", got)
		}
		s := c.status("a")
		if s.Health != status.Failing || !strings.Contains(s.Summary, "unreadable") || !strings.Contains(fmt.Sprint(s.Reasons), "dht join --help") {
			t.Errorf("got %s: %s, because of %q", s.Health, s.Summary, s.Reasons)
		}
	})
}

func TestLeaveStalledByCorruptionReportsTheCause(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startDamaged("a", 64, 4000, 0.5)
		c.start("b", inMemoryByChoice)
		go c.tryJoinOf(c.node("b"), "a") // it waits for the damaged replica
		time.Sleep(10 * time.Second)
		c.expectPeers("a", "b")

		leave := c.beginLeave("a")

		c.awaitNotReady("a", admin.ErrLeaveStalled.Error())
		expectWords(t, c.node("a").Ready(), "corrupt", "dht leave --cancel a")
		if reasons := c.status("b").Reasons; !strings.Contains(fmt.Sprint(reasons), "1 corrupt replica") {
			t.Errorf("the leave hides the damage: %q", reasons)
		}
		errIs(t, cancelLeave(c.node("a")), nil)
		errIs(t, <-leave, member.ErrCancelled)
		c.kill("a")
	})
}

func TestRemovedNodeLogsThatItDiscardsCorruptReplica(t *testing.T) {
	runSim(t, func(c *cluster) {
		var log logBuffer
		c.log = slog.New(slog.NewTextHandler(&log, nil))
		c.startUnreplicated()
		heal := c.cutOff("c", "a", "b")
		_, err := c.forget("a", "c", true)
		errIs(t, err, nil)
		heal()
		c.awaitNotReady("c", "removed")

		n := c.node("c")
		replicas, err := n.Store().Replicas(n.Membership().Record.Generation)
		errIs(t, err, nil)
		b := n.Store().NewBatch()
		b.SetMissing(replicas[0].Slot, &partition.Missing{Everything: true}) // as with a damaged log
		errIs(t, b.Commit(), nil)

		c.leave("c")

		if got := strings.Count(log.read(), "a replica was not kept"); got != 1 {
			t.Errorf("the log names %d replicas, want 1", got)
		}
	})
}

// startWithTables starts a cluster of three whose keys are in tables and in no cache. Their scrubs begin together.
func startWithTables(c *cluster, dir string) (m *machines, values map[string]string) {
	m = startMachines(c, dir, "a", "b", "c")
	m.formCluster(m.names...)
	values = c.putIncompressible("a", 40, 4000)

	start := m.kill(m.names)
	for _, name := range m.names {
		start(name)
	}
	return m, values
}

func TestTransientReadErrorsAreNotTreatedAsCorruption(t *testing.T) {
	for _, names := range [][]string{{"a"}, {"a", "b", "c"}} {
		dir := memoryDir(t)
		runSim(t, func(c *cluster) {
			m, values := startWithTables(c, dir)
			time.Sleep(9 * time.Second) // a second before the scrub

			for _, name := range names {
				time.AfterFunc(3*time.Second, m.disk(name).failReads())
			}
			passedAt := time.Now().Add(3 * time.Second)
			for key, value := range values {
				c.expect(key, value, "b")
			}
			time.Sleep(10 * time.Second)

			for _, name := range names {
				c.expectDamageMetrics(name, 0)
				if ended := c.scrubbedAt(name); ended == nil || ended.Before(passedAt) {
					t.Errorf("the scrub of %s has not waited for the disk: it ended at %v", name, ended)
				}
			}
			if s := c.status("b"); s.Health != status.Healthy {
				t.Errorf("after read errors on %s: %s", names, s.Reasons)
			}
			m.fill("a", values, numbered("new", 20)...)
		})
	}
}

func TestNodeKeepsServingAndReportsIrreparableCorruption(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, values := startWithTables(c, dir)
		m.damage(rand.New(rand.NewPCG(1, 1)), "a", manifestFiles, flippedBit)

		time.Sleep(scrubbedWithin)

		m.expectCluster(values, m.names...)
		c.expectDamageMetrics("a", 1)
		const want = "a has a corrupt file that it cannot repair, and may not start again"
		if reasons := fmt.Sprint(c.status("b").Reasons); !strings.Contains(reasons, want) {
			t.Errorf("the status says %s", reasons)
		}
	})
}

// expectDamageMetrics checks both metrics of the alert DHTDiskDamages.
func (c *cluster) expectDamageMetrics(name string, want int) {
	c.t.Helper()
	metrics := c.send(name, "GET", "/metrics", "").Body
	for _, metric := range []string{"dht_copies_found_damaged_total", "dht_damage_irreparable"} {
		if !strings.Contains(metrics, fmt.Sprintf("\n%s %d\n", metric, want)) {
			c.t.Errorf("%s of %s is not %d", metric, name, want)
		}
	}
}

// The test follows the procedure in docs/operations/recovery.md.
func TestSalvageOfThreeCorruptReplicasFindsEveryKey(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 1
		names := []string{"a", "b", "c"}
		onDisk := func(cfg *Config) { cfg.DataDir = filepath.Join(dir, cfg.Name) }
		for _, name := range names {
			c.start(name, onDisk)
		}
		c.joinFirst(names)
		values := c.putIncompressible("a", 200, 4000)

		for i, name := range names {
			errIs(t, c.node(name).Store().Reclaim(c.ctx, true), nil)
			synctest.Wait()
			flipBitInValue(t, filepath.Join(dir, name), values[fmt.Sprint("key", 30+20*i)])
		}
		time.Sleep(time.Minute)
		if s := c.status("a"); s.Health != status.Failing {
			t.Errorf("the status says: %s", s.Summary)
		}

		for _, name := range names {
			raft := datadir.RaftDir(filepath.Join(dir, name), c.node(name).Membership().Record.Generation)
			c.stop(name)
			errIs(t, os.RemoveAll(raft), nil)
			_, err := node.RecoverDirectory(filepath.Join(dir, name), c.log)
			errIs(t, err, nil)
		}
		c.start("new", inMemoryByChoice)
		for _, name := range names {
			c.start(name, onDisk)
			c.join(name, "new")
		}
		c.acceptLoss("new")

		for key, value := range values {
			c.expect(key, value, "new")
		}
	})
}

// flipBitInValue damages an incompressible value in the tables of a data directory.
func flipBitInValue(t *testing.T, dataDir, value string) {
	t.Helper()
	tables, err := filepath.Glob(filepath.Join(datadir.StoreDir(dataDir), "*.sst"))
	errIs(t, err, nil)
	for _, table := range tables {
		content, _ := os.ReadFile(table) // an obsolete one may be gone
		if at := bytes.Index(content, []byte(value[100:120])); at >= 0 {
			content[at] ^= 1
			errIs(t, os.WriteFile(table, content, 0o600), nil)
		}
	}
}

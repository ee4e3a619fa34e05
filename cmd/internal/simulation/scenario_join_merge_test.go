package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// Listings on a joining node must include its own keys before, during and after the merge.
func TestListingIncludesKeysBeingMerged(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.startAll("n1", "n2")
		c.net.slow(5 * time.Millisecond) // otherwise the merge takes no time
		const own = 1000
		for i := range own {
			c.put("n2", fmt.Sprint("own", i), "v")
		}

		joined := make(chan struct{})
		c.tasks.Go(func() {
			defer close(joined)
			if _, err := c.tryJoin("n2", "n1"); err != nil {
				t.Errorf("join: %v", err)
			}
		})

		for over := false; !over; {
			select {
			case <-joined:
				over = true
			case <-time.After(time.Millisecond):
			}
			page, err := c.node("n2").Table().List(context.Background(), partition.Listing{Prefix: []byte("own"), Bytes: 64 << 20})
			if err != nil || len(page.Items) != own {
				t.Fatalf("got %d keys, %v, want %d", len(page.Items), err, own)
			}
		}
	})
}

// Keys expire on a node that has left. When the node rejoins, those expiries must not count as newer writes that
// override the cluster's changes to the keys.
func TestMergeOfExpiredValuesDeletesNothing(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b")
		keys := numbered("k", 40)
		write := func(kind partition.OpKind, key, value string, ttl time.Duration) {
			t.Helper()
			op := partition.Op{Kind: kind, Key: []byte(key), Value: []byte(value), TTL: ttl}
			if out, _, err := c.nodes["a"].Table().Write(context.Background(), op); err != nil || out.Failed {
				t.Fatalf("write %s: %+v, %v", key, out, err)
			}
		}

		for _, key := range keys {
			write(partition.OpPut, key, "old", 30*time.Second)
		}
		c.leave("b")
		if len(c.keys("b")) == 0 {
			t.Fatal("the node that has left keeps nothing")
		}

		for i, key := range keys {
			if i%2 == 0 {
				write(partition.OpPut, key, "new", 0)
			} else {
				write(partition.OpRenew, key, "", time.Hour)
			}
		}

		time.Sleep(2 * time.Minute)
		if left := c.keys("b"); len(left) > 0 {
			t.Fatalf("%q have not expired", left)
		}

		c.join("b", "a")
		for i, key := range keys {
			c.expect(key, []string{"new", "old"}[i%2], "a", "b")
		}
	})
}

// A joiner still accepts writes after it has read the target cluster's clock. Those writes must also win over earlier
// writes in the target cluster.
func TestLaterWriteWinsAtEachMomentOfAJoin(t *testing.T) {
	t.Parallel()
	for earlier, later := range map[string]string{"target": "joiner", "joiner": "target"} {
		t.Run("later through the "+later, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, "target", "joiner")
				m.disk("joiner").syncTime.Store(int64(10 * time.Millisecond)) // so that each step takes time
				c.net.slow(10 * time.Millisecond)

				keys := numbered("k", 100)
				var writers sync.WaitGroup
				for i, key := range keys {
					writers.Go(func() {
						time.Sleep(time.Duration(3*i) * time.Millisecond)
						c.put(earlier, key, "earlier")
						time.Sleep(time.Millisecond)
						c.put(later, key, "later")
					})
				}
				c.joinLosingData("joiner", "target")
				writers.Wait()

				c.expectAll(keys, "later", "target")
			})
		})
	}
}

// No two values of a key may have the same version, or a conditional write could replace a value that its client has
// never seen. a's clock is behind that of a former peer, so all versions that a assigns are just above the closed
// timestamp.
func TestMergeNeverReusesAVersion(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.clockOffsets["ahead"], c.clockOffsets["brings"] = time.Hour, time.Hour
		c.startAll("a", "ahead", "late", "brings")
		c.join("ahead", "a")
		c.join("late", "ahead")
		c.leave("ahead")
		keys := numbered("k", 40)
		had := make(map[string]partition.Timestamp)
		for _, key := range keys {
			c.put("a", key, "old")
			had[key] = c.stamp("a", key)
			c.del("a", key)
			c.put("brings", key, "new")
		}
		c.join("brings", "a")
		for _, key := range keys {
			c.expect(key, "new", "a")
			if got := c.stamp("a", key); got <= had[key] {
				t.Errorf("%s: got version %d, want one above %d, which another value had", key, got, had[key])
			}
		}
	})
}

// stamp returns the version that a key has.
func (c *cluster) stamp(name, key string) partition.Timestamp {
	c.t.Helper()
	r, err := c.node(name).Table().Get(context.Background(), []byte(key), 64<<10)
	if err != nil {
		c.t.Fatal(err)
	}
	defer r.Close()
	return r.Record.Timestamp
}

// A node that has left and its former cluster must assign different versions, although both continue from the same
// timestamp because their clocks are behind a former peer's clock.
func TestNodeThatLeftNeverAssignsSameVersionAsItsFormerCluster(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.clockOffsets["ahead"] = time.Hour
		c.startAll("a", "b", "ahead", "late")
		c.join("b", "a")
		c.join("ahead", "a")
		c.join("late", "ahead")
		c.leave("ahead")
		c.leave("b")
		for _, key := range numbered("k", 40) {
			inCluster := make(map[partition.Timestamp]bool)
			for range 10 {
				c.put("a", key, "of the cluster")
				inCluster[c.stamp("a", key)] = true
			}
			for range 10 {
				c.put("b", key, "of b")
				if s := c.stamp("b", key); inCluster[s] {
					t.Errorf("%s: two values have version %d", key, s)
				}
			}
		}
	})
}

func TestMergeInterruptedByRemovalLosesNothing(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "c")
		c.join("b", "a")
		all := numbered("k", 200)
		c.putAll("c", all, "v")

		joiner := c.nodes["c"]
		merging := make(chan struct{})
		var heal []func()
		var once sync.Once
		c.net.onSend(func(from string) {
			if from == "c:1" && joiner.State().Get().Merge != nil {
				once.Do(func() {
					heal = []func(){c.net.partition("c:1", "a:1"), c.net.partition("c:1", "b:1")}
					close(merging)
				})
			}
		})

		joined := make(chan error, 1)
		go func() { _, err := c.tryJoin("c", "a"); joined <- err }()
		<-merging
		c.remove("a", c.nodes["c"].Membership().Record.Node)
		for _, f := range heal {
			f()
		}
		errIs(t, <-joined, partition.ErrUnavailable)

		c.leave("c")
		c.expectPeers("c")
		c.expectAll(all, "v", "c")
		if s := c.nodes["c"].State().Get(); s.Merge != nil {
			t.Errorf("still importing: %+v", s.Merge)
		}

		c.join("c", "a")
		c.expectAll(all, "v", "a", "b", "c")
	})
}

// When the node rejoins, writes made on either side since its removal win over the values from the first merge.
func TestNewerWritesWinWhenNodeRemovedDuringJoinRejoins(t *testing.T) {
	runSim(t, func(c *cluster) {
		few := func(cfg *Config) { cfg.Replicas = 2 } // so that c has no replica of most partitions
		for _, name := range []string{"a", "b", "d", "c"} {
			c.start(name, few)
		}
		c.join("b", "a")
		c.join("d", "a")
		all := numbered("k", 500)
		c.putAll("c", all, "v")

		removeHalfway(c)
		var brought []string
		for _, k := range all {
			if c.get("a", k) == "v" {
				brought = append(brought, k)
			}
		}
		if len(brought) == 0 || len(brought) == len(all) {
			t.Fatalf("%d of %d keys were brought", len(brought), len(all))
		}

		want := make(map[string]string)
		for _, k := range all {
			want[k] = "v"
		}
		for i, k := range brought {
			if i%4 == 0 {
				want[k] = "newer at a"
				c.put("a", k, want[k])
			}
		}

		time.Sleep(time.Second)
		c.leave("c")
		time.Sleep(time.Second)
		for i, k := range brought {
			switch i % 4 {
			case 1:
				want[k] = "-"
				c.del("c", k)
			case 2:
				want[k] = "newer at c"
				c.put("c", k, want[k])
			}
		}

		c.join("c", "a")
		for k, v := range want {
			c.expect(k, v, "a", "c")
		}
	})
}

// removeHalfway has c join a, b and d. Partway through the merge c is cut off and removed. Then the network heals.
func removeHalfway(c *cluster) {
	c.t.Helper()
	joined, heal := c.cutOffInMerge(0, "a", "b", "d")
	c.remove("a", c.node("c").Membership().Record.Node)
	heal()
	errIs(c.t, <-joined, partition.ErrUnavailable)
}

// cutOffInMerge has c join others, and cuts it off once it has merged more than brought keys. joined gets the
// result of the join.
func (c *cluster) cutOffInMerge(brought int, others ...string) (joined <-chan error, heal func()) {
	joiner := c.node("c")
	var once sync.Once
	cut, end := make(chan func(), 1), make(chan error, 1)
	c.net.onSend(func(string) {
		if mg := joiner.Merger(); mg != nil && mg.Progress().Merged > brought {
			once.Do(func() { cut <- c.cutOff("c", others...) })
		}
	})
	go func() { _, err := c.tryJoin("c", others[0]); end <- err }()
	return end, <-cut
}

// The only replica has a corrupt log, so it may be incomplete. A join still merges the keys that it contains.
func TestJoinKeepsKeysOfSoleReplicaWithCorruptLog(t *testing.T) {
	runSim(t, func(c *cluster) {
		files := vfs.NewMem()
		disk := c.diskOf(files)
		c.partitions = 2
		dir := datadir.StoreDir(c.start("a", disk).DataDir())
		keys := numbered("k", 20)
		c.putAll("a", keys, "v")
		c.stop("a")

		store, err := storage.Open(storage.Options{Dir: dir, FS: files})
		if err != nil {
			t.Fatal(err)
		}
		replicas, err := store.Replicas(1)
		if err != nil || len(replicas) != 2 {
			t.Fatalf("%d replicas, %v", len(replicas), err)
		}

		b := store.NewBatch()
		b.SetMissing(replicas[0].Slot, &partition.Missing{Everything: true}) // that is how a replica with a damaged log is listed
		if err := errors.Join(b.Commit(), store.Close()); err != nil {
			t.Fatal(err)
		}

		c.open("a", disk)
		time.Sleep(time.Minute)
		for _, key := range keys {
			got, err := read(context.Background(), c.node("a"), key)
			if (err != nil) != (partition.Of([]byte(key), 2) == replicas[0].Partition) {
				t.Errorf("%s: got %q, %v", key, got, err)
			}
		}

		s := c.status("a")
		if s.Health == status.Healthy {
			t.Error("the node says that it is healthy")
		}

		c.start("b", inMemoryByChoice)
		c.join("a", "b")
		c.expectAll(keys, "v", "b")
	})
}

func TestStatusCountsValuesThatAMergeReplaced(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := newMachines(c, dir, "a", "b", "c")
		for _, name := range m.names {
			m.open(name, withJoin("a:1", "b:1", "c:1"))
		}
		c.awaitOneCluster("a", "b", "c")
		c.awaitVoters([]string{"a", "b", "c"})
		c.putAll("b", c.keyOfEach(), "first")
		if notes := strings.Join(c.status("b").Notes, "\n"); strings.Contains(notes, "merged") {
			t.Errorf("after joins without conflicts, the status notes: %s", notes)
		}

		c.standAlone("a")
		c.putAll("a", c.keys("a")[:2], "second")
		own := numbered("own", 1000)
		c.putAll("a", own, "second")
		c.stop("a")
		c.net.slow(20 * time.Millisecond)
		m.open("a", withJoin("b:1"))

		// A plain write during the import is no conflict. It is the later write, so the import drops a's value.
		c.eventually(time.Minute, "importing", func() error {
			if c.node("a").Merger() == nil {
				return errors.New("a has not joined")
			}
			return nil
		})
		isImportedLast := func(key string) bool { return int(partition.Of([]byte(key), c.partitions)) == c.partitions-1 }
		c.put("b", own[slices.IndexFunc(own, isImportedLast)], "third")
		c.net.slow(0)
		c.awaitOneCluster("a", "b", "c")
		time.Sleep(time.Second) // until a's join has returned
		expectWords(t, strings.Join(c.status("b").Notes, "\n"), "a merged", "replaced 2 of", "dropped 1 of")
	})
}

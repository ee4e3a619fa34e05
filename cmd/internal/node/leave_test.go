package node

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

func TestARejoinBringsBackNothingOverwrittenOrDeleted(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startCluster("a", "b")
		c.putAll("a", numbered("k", 60), "old")
		kept := c.keys("b")
		if len(kept) < 6 {
			t.Fatalf("b is primary for %d keys only", len(kept))
		}
		c.leave("b")
		overwritten, deleted, both := kept[0], kept[1], kept[2]
		rewritten, removed, own := kept[3], kept[4], "new at b"
		c.put("a", overwritten, "new at a")
		c.del("a", deleted)
		c.put("b", both, "new at b")
		time.Sleep(time.Second)
		c.put("a", both, "newer at a")
		c.put("b", rewritten, "new at b")
		c.del("b", removed)
		c.put("b", own, "v")

		report := c.join("b", "a")
		if report.Imported != 2 || report.Replaced != 2 || report.Lost != 1 {
			t.Errorf("report: got %+v, want 2 imported, 2 values replaced (one rewritten, one removed), 1 lost", report)
		}
		c.expect(overwritten, "new at a", "a", "b")
		c.expect(deleted, "-", "a", "b")
		c.expect(both, "newer at a", "a", "b")
		c.expect(rewritten, "new at b", "a", "b")
		c.expect(removed, "-", "a", "b")
		c.expect(own, "v", "a", "b")
		c.expect(kept[5], "old", "a", "b")
	})
}

func TestIntoAnotherClusterALeaverBringsEverythingItKept(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b", "x")
		c.join("b", "a")
		c.putAll("a", numbered("k", 40), "v")
		c.leave("b")
		kept := c.keys("b")
		c.del("b", kept[0])
		if report := c.join("b", "x"); report.Imported != len(kept)-1 {
			t.Errorf("report: got %+v, want %d imported", report, len(kept)-1)
		}
		c.expect(kept[0], "-", "b", "x")
		c.expectAll(kept[1:], "v", "b", "x")
	})
}

func TestImportedRecordsAreNoNewsAfterARejoin(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b")
		c.putAll("b", numbered("k", 40), "brought along")
		c.join("b", "a")
		c.leave("b")
		kept := c.keys("b")
		c.del("a", kept[0])
		if report := c.join("b", "a"); report.Imported != 0 || report.Lost != 0 {
			t.Errorf("report: got %+v, want nothing imported", report)
		}
		c.expect(kept[0], "-", "a", "b")
	})
}

// What another node or a backup has brought to a node that has left is older than its leave, and still news.
func TestALeaverBringsBackWhatItWasBroughtMeanwhile(t *testing.T) {
	keys, restored := numbered("k", 60), numbered("r", 60)
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b", "x")
		c.putAll("x", keys, "of x")
		c.join("b", "a")
		c.putAll("a", numbered("own", 60), "v")
		c.leave("b")
		c.join("x", "b")
		c.leave("x")
		deleted := c.keys("b")[0]
		c.del("b", deleted)
		c.join("b", "a")
		c.expect(deleted, "-", "a")
		c.expectAll(slices.DeleteFunc(keys, func(k string) bool { return k == deleted }), "of x", "a")
	})
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b")
		old := partition.Stamp(time.Now().UnixMicro())
		time.Sleep(time.Second)
		c.join("b", "a")
		c.putAll("a", numbered("own", 60), "v")
		c.leave("b")
		var requests []*partition.Request
		for _, k := range restored {
			op := partition.Op{Kind: partition.OpRestore, Key: []byte(k), Value: []byte("of a backup"), Stamp: old}
			requests = append(requests, &partition.Request{Op: op})
		}
		c.node("b").Batch(c.t.Context(), requests)
		c.expectAll(restored, "of a backup", "b")
		c.join("b", "a")
		c.expectAll(restored, "of a backup", "a")
	})
}

// A node has left, and its former cluster was put back to a time before it came. Only this node has what was
// written since.
func TestALeaverBringsBackWhatItsFormerClusterHasForgotten(t *testing.T) {
	dir, image := memoryDir(t), memoryDir(t)
	inBubble(t, func(c *cluster) {
		start := func(dir string) { c.start("a", func(cfg *Config) { cfg.DataDir = dir }) }
		start(dir)
		c.stop("a")
		if err := os.CopyFS(image, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		start(dir)
		c.start("b")
		c.join("b", "a")
		c.putAll("a", numbered("k", 60), "v")
		c.leave("b")
		c.stop("a")
		start(image)
		kept := c.keys("b")
		c.join("b", "a")
		c.expectAll(kept, "v", "a", "b")
	})
}

// A node has left, and what it kept was deleted in its former cluster since. It joins again while the only
// node that knows of that is down.
func TestALeaverBringsBackNothingThatIsOnlyOutOfReach(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startOneCopy()
		c.start("d")
		c.join("d", "a")
		c.leave("c")
		deleted := c.keys("c")
		for _, k := range deleted {
			c.del("a", k)
		}
		heal := c.cutOff("b", "a", "c", "d")
		time.Sleep(20 * time.Second)
		joined := make(chan error, 1)
		go func() { _, err := c.tryJoin("c", "a"); joined <- err }()
		time.Sleep(20 * time.Second)
		heal()
		if err := <-joined; err != nil {
			t.Fatal(err)
		}
		c.expectAll(deleted, "-", "a", "b", "c")
	})
}

// A node that has left remembers what is deleted there, for its return. Once others have joined it, that
// would be for ever.
func TestAClusterThatBeganWithALeaverForgetsWhatIsDeleted(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startCluster("a", "b")
		c.leave("b")
		c.start("x")
		c.join("x", "b")
		keys := numbered("k", 60)
		c.putAll("b", keys, "v")
		for _, k := range keys {
			c.del("b", k)
		}
		time.Sleep(time.Minute)
		n := c.node("b")
		copies, err := n.store.Replicas(n.membership().Record.Generation)
		for _, copy := range copies {
			err = errors.Join(err, n.store.Tombstones(copy.Slot, nil, func(key []byte) bool {
				t.Errorf("b still remembers that %s was deleted", key)
				return true
			}))
		}
		if err != nil || len(copies) == 0 {
			t.Errorf("b has %d copies, %v", len(copies), err)
		}
	})
}

func TestTwoThatLeaveAtOnceAreNotBothLet(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startCluster("a", "b")
		all := numbered("k", 30)
		c.putAll("a", all, "v")
		done := make(chan error, 2)
		for _, name := range []string{"a", "b"} {
			go func() { done <- c.nodes[name].Leave(context.Background(), false) }()
		}
		for range 2 {
			if err := <-done; err != nil {
				errIs(t, err, admin.ErrConflict)
			}
		}
		for _, k := range all {
			if c.get("a", k) != "v" && c.get("b", k) != "v" {
				t.Errorf("%s is lost", k)
			}
		}
	})
}

func (c *cluster) forget(by, name string, loseData bool) (admin.ForgetReport, error) {
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	return c.nodes[by].Forget(ctx, name, loseData)
}

// cutOff parts a node from others, and returns what mends that.
func (c *cluster) cutOff(name string, others ...string) (heal func()) {
	var heals []func()
	for _, other := range others {
		heals = append(heals, c.net.part(name+":1", other+":1"))
	}
	return func() {
		for _, f := range heals {
			f()
		}
	}
}

func (c *cluster) awaitTold(name, what string) {
	c.t.Helper()
	c.eventually(time.Minute, "told that it was "+what, func() error {
		if err := c.nodes[name].Ready(); err == nil || !strings.Contains(err.Error(), what) {
			return errors.New("it is not told")
		}
		return nil
	})
}

func TestAPeerThatIsGoneIsForgotten(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startCluster("a", "b", "c")
		all := numbered("k", 50)
		c.putAll("a", all, "v")
		_, err := c.forget("a", "c", false)
		errIs(t, err, admin.ErrConflict)
		_, err = c.forget("a", "a", true)
		errIs(t, err, admin.ErrConflict)
		_, err = c.forget("a", "x", false)
		errIs(t, err, admin.ErrNoPeer)

		heal := c.cutOff("c", "a", "b")
		report, err := c.forget("b", "c", false)
		if err != nil || !report.Gone || report.Lost != 0 {
			t.Fatalf("forget c: %+v, %v", report, err)
		}
		c.awaitOneMap([]string{"a", "b"})
		c.peers("a", "b")
		c.expectAll(all, "v", "a", "b")
		heal()
		c.awaitTold("c", "removed")
		_, err = read(context.Background(), c.nodes["c"], "k1")
		errIs(t, err, partition.ErrUnavailable)
		_, err = c.forget("c", "a", true)
		errIs(t, err, partition.ErrUnavailable)
		if _, err = c.tryJoin("c", "a"); !errors.Is(err, admin.ErrConflict) || !strings.Contains(err.Error(), "dht leave --addr THIS_NODE makes it") {
			t.Errorf("c joins again before it has left: got %v, want a word on what to do", err)
		}
		c.leave("c")
		c.expectAll(all, "v", "c")
		if report := c.join("c", "a"); report.Imported != 0 {
			t.Errorf("c joins again: got %+v, want nothing imported", report)
		}
		c.peers("a", "b", "c")
		c.expectAll(all, "v", "a", "b", "c")
	})
}

// startOneCopy starts a, b and c as one cluster with one copy of everything, and returns its keys, whose
// value is v.
func (c *cluster) startOneCopy() []string {
	c.t.Helper()
	c.start("a", func(cfg *Config) { cfg.Replicas = 1 })
	c.startAll("b", "c")
	c.join("b", "a")
	c.join("c", "a")
	all := numbered("k", 60)
	c.putAll("a", all, "v")
	return all
}

func TestWhatAForgottenPeerAloneHadIsGivenUpOnlyOnAnOperatorsWord(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startOneCopy()
		lost := c.keys("c")
		if len(lost) == 0 {
			t.Fatal("c has no key")
		}
		heal := c.cutOff("c", "a", "b")
		_, err := c.forget("a", "c", false)
		errIs(t, err, admin.ErrConflict)
		if !strings.Contains(err.Error(), "--lose-data") {
			t.Errorf("no word on the remedy: %v", err)
		}
		report, err := c.forget("a", "c", true)
		if err != nil || report.Lost == 0 || !report.Gone {
			t.Fatalf("forget c with its data: %+v, %v", report, err)
		}
		c.awaitOneMap([]string{"a", "b"})
		c.peers("a", "b")
		c.expectAll(lost, "-", "a", "b")
		c.put("b", lost[0], "new")
		heal()
		c.awaitTold("c", "removed")
		_, err = read(context.Background(), c.nodes["c"], lost[0])
		errIs(t, err, partition.ErrUnavailable)
		c.leave("c")
		c.expectAll(lost, "v", "c")
		c.join("c", "a") // no other node has what was given up
		c.expect(lost[0], "new", "a", "b", "c")
		c.expectAll(lost[1:], "v", "a", "b", "c")
	})
}

// A node that joins again has a new id. So the forgotten peer knows no node by its id, only by its address.
func TestAForgottenPeerIsToldSoByNodesThatHaveAllLeftAndJoinedMeanwhile(t *testing.T) {
	inBubble(t, func(c *cluster) {
		others := []string{"a", "b", "d"}
		c.startCluster("a", "b", "c", "d")
		heal := c.cutOff("c", others...)
		if _, err := c.forget("a", "c", false); err != nil {
			t.Fatal(err)
		}
		for i, name := range others {
			c.leave(name)
			c.join(name, others[(i+1)%len(others)])
		}
		heal()
		c.awaitTold("c", "removed")
	})
}

// A peer that is heard again at once learns from Raft's log what was given up with it. It still has this
// data.
func TestAForgottenPeerKeepsItsDataWhoeverTellsIt(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startOneCopy()
		had := c.keys("c")
		heal := c.cutOff("c", "a", "b")
		if report, err := c.forget("a", "c", true); err != nil || report.Lost == 0 {
			t.Fatalf("forget c with its data: %+v, %v", report, err)
		}
		heal()
		c.awaitTold("c", "removed")
		c.leave("c")
		for _, k := range had {
			c.expect(k, "v", "c")
			c.expect(k, "-", "a", "b")
		}
		c.join("c", "a")
		c.expectAll(had, "v", "a", "b", "c")
	})
}

// A peer that returns after it was forgotten, but before it was dropped, hands over what it has.
func TestAPeerThatIsRemovedWhileItRunsHandsOverAndKeepsItsData(t *testing.T) {
	inBubble(t, func(c *cluster) {
		all := c.startOneCopy()
		had := c.keys("c")
		ctx, cancel := timeout(time.Minute)
		defer cancel()
		if err := c.nodes["a"].membership().Raft.Propose(ctx, &fsm.RemovePeer{ID: c.nodes["c"].membership().Record.Node}); err != nil {
			t.Fatal(err)
		}
		c.awaitTold("c", "removed")
		c.expectAll(all, "v", "a", "b")
		c.leave("c")
		for _, k := range had {
			c.expect(k, "v", "c")
			c.put("a", k, "new")
		}
		c.join("c", "a")
		c.expectAll(had, "new", "a", "b", "c")
	})
}

// Behind a load balancer the clients of a cluster must not get to a node that has left it. Most keys are
// missing there, and what they write is lost to the others.
func TestANodeThatHasLeftIsNotReady(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startCluster("a", "b", "c")
		c.leave("c")
		c.within(0, "ready", c.node("c").Ready, "has left its cluster")
		c.put("c", "k", "v") // it serves, as it always has after a leave
		c.join("c", "a")
		c.awaitReady(c.node("c"))
		c.leave("c")
		c.start("d")
		c.join("d", "c") // now it is the first of a new cluster
		c.awaitReady(c.node("c"))
	})
}

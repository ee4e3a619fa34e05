package simulation

import (
	"context"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// startSizedCluster starts nodes a, b and c on disks of testDisk bytes.
func (c *cluster) startSizedCluster() (disks []*sizedDisk) {
	for _, name := range abc {
		disks = append(disks, c.startSized(name, testDisk))
	}
	c.put("a", "present", "v")
	return disks
}

// tryList lists all keys through a node.
func (c *cluster) tryList(name string) error {
	_, err := c.node(name).Table().List(context.Background(), partition.Listing{Bytes: 1 << 20, KeysOnly: true})
	return err
}

func TestFullClusterRefusesJoinerWithKeysUntilItHasSpace(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		disks := c.startSizedCluster()
		for _, d := range disks {
			d.leaveFree(testReserve / 2)
		}
		m := startMachines(c, dir, "stray")
		c.put("stray", "k", "v")

		_, err := c.tryJoin("stray", "a")
		errIs(t, err, admin.ErrConflict)
		_, err = tryJoinLosingData(c.node("stray"), "a")
		expectWords(t, err, "that cluster is full")

		c.stop("stray")
		m.open("stray", joining("a"))
		c.awaitNotReady("stray", "that cluster is full")
		c.expectPeers(abc...)
		c.expect("absent", "-", "a")
		harness.Must(t, c.tryList("a"))

		for _, d := range disks {
			d.foreign.Store(0)
		}
		c.awaitOneCluster("a", "b", "c", "stray")
		c.expect("k", "v", "a")
	})
}

// Nothing shows beforehand that the keys do not fit, so the import stalls. Each of the status's remedies must end that.
func TestImportThatFillsClusterEndsWithSpaceOrWithoutJoiner(t *testing.T) {
	t.Parallel()
	for name, remedy := range map[string]func(c *cluster, disks []*sizedDisk){
		"larger disks": func(c *cluster, disks []*sizedDisk) {
			for _, d := range disks {
				d.size.Store(8 * testDisk)
			}
		},
		"empty nodes": func(c *cluster, _ []*sizedDisk) {
			m := newMachines(c, memoryDir(c.t), "e", "f")
			m.open("e", joining("a"))
			m.open("f", joining("a"))
		},
		"forget the joiner": func(c *cluster, _ []*sizedDisk) {
			c.stop("joiner")
			time.Sleep(10 * time.Second)
			_, err := c.forget("a", "joiner", false)
			harness.Must(c.t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				disks := c.startSizedCluster()
				m := startMachines(c, dir, "joiner")
				c.putAll("joiner", numbered("k", 400), string(make([]byte, testValue)))
				c.stop("joiner")
				c.net.slow(100 * time.Millisecond) // the nodes must notice that they are full before the import ends
				m.open("joiner", joining("a"))

				time.Sleep(time.Minute)
				c.net.slow(0)
				errIs(t, c.tryList("a"), partition.ErrUnavailable)
				s := c.status("a")
				expectWords(t, s.Summary, "requests for missing keys wait or fail")
				expectWords(t, s.Reasons, "joiner has joined, but its import waits for space", "delete keys by name", "add an empty node")
				c.del("a", "present")

				remedy(c, disks)
				c.eventually(5*time.Minute, "complete", func() error { return c.tryList("a") })
			})
		})
	}
}

// The node cannot know beforehand that it has nothing to import, so the cluster must wait for it, but not refuse it.
func TestForgottenNodeRejoinsFullClusterThatHasLostNothing(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		disks := c.startSizedCluster()
		c.startSized("d", testDisk)
		c.putAll("a", c.keyOfEach(), "v")
		heal := c.cutOff("d", abc...)
		_, err := c.forget("a", "d", false)
		harness.Must(t, err)
		c.awaitDone(abc)
		for _, d := range disks {
			d.leaveFree(testReserve / 2)
		}
		c.awaitStatus("a, b, c are full")
		heal()
		c.awaitNotReady("d", "removed")
		c.leave("d")

		ctx, cancel := timeout(10 * time.Second)
		defer cancel()
		c.net.slow(5 * time.Millisecond)
		c.tasks.Go(func() { _, _ = c.node("d").Join(ctx, []admin.Contact{{Address: "a:1"}}) }) // it waits for space for all replicas
		for _, isAwaited := range []bool{true, false} {
			_, err := c.node("a").Membership().Raft.WaitFor(ctx, func(m *partition.Map) bool {
				return len(m.Peers) == 4 && (m.CheckImported(0) != nil) == isAwaited
			})
			if err != nil {
				t.Fatalf("got %v, want d to be a peer whose import is awaited: %v", err, isAwaited)
			}
		}
	})
}

func TestFullClusterTellsForgottenNodeHowToBringBackLostKeys(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		var disks []*sizedDisk
		for _, name := range []string{"a", "b", "c", "d"} {
			disks = append(disks, c.startSized(name, testDisk, func(cfg *Config) { cfg.Replicas = 1 }))
		}
		c.putAll("a", c.keyOfEach(), "v")
		lostKey := c.keys("d")[0]
		heal := c.cutOff("d", abc...)
		_, err := c.forget("a", "d", true)
		harness.Must(t, err)
		c.awaitDone(abc)
		for _, d := range disks[:3] {
			d.leaveFree(testReserve / 2)
		}
		c.awaitStatus("a, b, c are full")
		heal()
		c.awaitNotReady("d", "removed")
		c.leave("d")

		_, err = c.tryJoin("d", "a")
		expectWords(t, err, "that cluster is full", "add empty nodes to that cluster", "free space or delete keys there")
		c.expectPeers(abc...)

		for _, d := range disks {
			d.foreign.Store(0)
		}
		c.eventually(time.Minute, "joined", func() error {
			_, err := c.tryJoin("d", "a")
			return err
		})
		c.expect(lostKey, "v", "a")
	})
}

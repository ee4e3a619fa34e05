package simulation

import (
	"testing"

	"pipelinedht/partition/admin"
)

func TestScratchNodeAndNodeOnDiskRefuseToJoinEachOther(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, "disk")
		c.start("scratch")
		c.put("disk", "k", "durable")
		c.put("scratch", "own", "v")
		expectRefusal := func(name, through string) {
			t.Helper()
			_, err := c.tryJoin(name, through)
			errIs(t, err, admin.ErrConflict)
			expectWords(t, err, "is a scratch node", "with --data-dir, or with --join and --in-memory")
		}
		expectRefusal("scratch", "disk")
		expectRefusal("disk", "scratch")

		// A node that is in memory on purpose may join either, but does not bring the two kinds together.
		c.start("memory1", joining("disk"))
		c.start("memory2", joining("scratch"))
		expectRefusal("scratch", "memory1")
		expectRefusal("disk", "memory2")
		c.expect("own", "-", "disk")
		c.expect("k", "-", "scratch")
	})
}

func TestMemberThatRestartsWithoutItsDataDirectoryDoesNotRejoin(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, abc...).formCluster(abc...)
		c.stop("c")
		c.open("c")
		c.awaitNotReady("c", "restart this node with --data-dir")
		c.expectNoKeys("c")
	})
}

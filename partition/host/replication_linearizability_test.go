package host

import (
	"flag"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

var chaosLength = flag.Duration("faults", soak.Size(20*time.Second, 4*time.Minute), "how long the faults last, in simulated time")

// chaos injects one fault after another into a cluster of five nodes under load. At most one node is dead or isolated
// at a time, and one message in fifty is lost, so all operations must still work.
type chaos struct {
	*world
	rand   *rand.Rand
	dead   id // 0: none
	disk   *vfs.MemFS
	starts map[id]partition.Incarnation
	cutOff id // 0: none
}

//test:race
func TestEveryHistoryUnderFaultsIsLinearizable(t *testing.T) {
	seed := soak.Seed(t)
	synctest.Test(t, func(t *testing.T) {
		c := &chaos{
			world:  newWorld(t, shape{partitions: 16, replicas: 3, nodes: 5}),
			rand:   rand.New(rand.NewPCG(seed, 0)),
			starts: make(map[id]partition.Incarnation),
		}
		defer c.close()
		c.net.edit(func() { c.net.rand, c.net.loss = rand.New(rand.NewPCG(seed, 1)), 20 })
		c.rebalance()

		l := c.startLoad(seed)
		done := make(chan struct{})
		mirrors := []*mirror{newMirror(c.world), newMirror(c.world)}
		var following sync.WaitGroup
		for i, m := range mirrors {
			following.Go(func() { m.followRandomNodes(seed+uint64(i), done) })
		}

		for end := time.Now().Add(*chaosLength); time.Now().Before(end); {
			time.Sleep(time.Duration(c.rand.IntN(3000)) * time.Millisecond)
			c.injectFault()
		}

		c.heal()
		c.net.edit(func() { c.net.loss = 0 })
		c.waitUntilWell()
		c.waitUntilPlaced(time.Minute)
		time.Sleep(12 * time.Second) // until earlier requests have timed out

		l.finish()
		for p, row := range c.shared.latest().Rows {
			c.waitUntilReplicasEqual(partition.ID(p), row.InSync...)
		}

		close(done)
		following.Wait()
		for _, m := range mirrors {
			t.Logf("a changefeed had the events %v (1: put, 2: delete, 3: reset, 4: synced)", m.count)
			stop := m.start(1)
			m.expectSameAs(n2)
			stop()
		}
	})
}

func (c *chaos) injectFault() {
	victim := id(1 + c.rand.IntN(5))
	switch n := c.rand.IntN(6); {
	case n == 0:
		c.rebalance()
	case c.dead != 0 || c.cutOff != 0:
		c.heal()
	case n <= 2:
		c.dead, c.disk = victim, c.kill(victim)
	case n <= 4:
		c.cutOff = victim
		c.net.cut(victim, true)
		c.node(victim).raft.cut(c.rand.IntN(2) == 0)
	default:
		c.net.detach(victim) // all its connections break
		c.net.attach(victim, c.node(victim).Host)
	}
}

// rebalance moves the replicas of each partition to three of the five nodes.
func (c *chaos) rebalance() {
	turn := c.rand.IntN(5)
	c.shared.place(func(p int) []id { return spread(1, 2, 3, 4, 5)(p + turn)[:3] })
}

// waitUntilWell waits until no node is bypassed. The faults make nodes flap, and one that has relapsed stays out for up to
// four minutes after its strikes have expired.
func (c *chaos) waitUntilWell() {
	time.Sleep(5 * time.Second) // until the node that was away has heard the complaints
	c.wait(5*time.Minute, "no node is sick", func() bool { return len(c.node(1).Sickness().Nodes) == 0 })
}

// heal restarts the dead node, or reconnects the isolated one.
func (c *chaos) heal() {
	if c.dead != 0 {
		c.starts[c.dead]++
		c.start(c.dead, c.disk, c.starts[c.dead]+1)
		c.dead = 0
	}
	if c.cutOff != 0 {
		c.isolate(c.cutOff, false)
		c.cutOff = 0
	}
}

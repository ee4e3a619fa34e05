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
)

var (
	chaosSeed    = flag.Uint64("seed", 0, "seed of the simulated faults; 0: from the clock")
	chaosMinutes = flag.Int("minutes", 1, "simulated minutes of faults")
)

// chaos causes one fault after the other in a cluster of five nodes that clients use. At most one node is
// dead or cut off at a time, and one message in fifty is lost, so all operations must still work.
type chaos struct {
	*world
	rand   *rand.Rand
	dead   id // 0: none
	disk   *vfs.MemFS
	starts map[id]partition.Incarnation
	cutOff id // 0: none
}

func TestEveryHistoryUnderFaultsIsLinearizable(t *testing.T) {
	seed := *chaosSeed
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("replay with -seed %d -minutes %d", seed, *chaosMinutes)
	synctest.Test(t, func(t *testing.T) {
		c := &chaos{
			world:  newWorld(t, 16, 3, 1, 2, 3, 4, 5),
			rand:   rand.New(rand.NewPCG(seed, 0)),
			starts: make(map[id]partition.Incarnation),
		}
		defer c.close()
		c.net.edit(func() { c.net.rand, c.net.loss = rand.New(rand.NewPCG(seed, 1)), 20 })
		c.placeAnew()
		l := c.startLoad(seed)
		over := make(chan struct{})
		followers := []*follower{newFollower(c.world), newFollower(c.world)}
		var following sync.WaitGroup
		for i, f := range followers {
			following.Go(func() { f.followEverybody(seed+uint64(i), over) })
		}
		for end := time.Now().Add(time.Duration(*chaosMinutes) * time.Minute); time.Now().Before(end); {
			time.Sleep(time.Duration(c.rand.IntN(3000)) * time.Millisecond)
			c.act()
		}
		c.mend()
		c.net.edit(func() { c.net.loss = 0 })
		c.waitUntilPlaced(time.Minute)
		time.Sleep(12 * time.Second) // requests of before end
		l.finish()
		for p, row := range c.shared.latest().Table {
			c.waitUntilCopiesEqual(partition.ID(p), row.InSync...)
		}
		close(over)
		following.Wait()
		for _, f := range followers {
			t.Logf("a feed told %v (1: put, 2: delete, 3: reset, 4: synced)", f.count)
			stop := f.start(1)
			f.expectTable(2)
			stop()
		}
	})
}

// act causes one fault.
func (c *chaos) act() {
	victim := id(1 + c.rand.IntN(5))
	switch n := c.rand.IntN(6); {
	case n == 0:
		c.placeAnew()
	case c.dead != 0 || c.cutOff != 0:
		c.mend()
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

// placeAnew moves the copies of each partition to three of the five nodes.
func (c *chaos) placeAnew() {
	turn := c.rand.IntN(5)
	c.shared.place(func(p int) []id { return spread(1, 2, 3, 4, 5)(p + turn)[:3] })
}

// mend restarts a dead node, or connects one that is cut off.
func (c *chaos) mend() {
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

package simulation

import (
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"pipelinedht/tests/soak"
)

func TestChurnFailsNoRequest(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 5)
		c.startAll(names...)
		c.join("n2", "n1")
		c.join("n3", "n1")
		w := startWorkload(c, s, workInterval, "n1", "n2", "n3")
		b := startBank(w, s)

		for _, change := range []struct {
			name  string
			joins bool
		}{
			{"n4", true}, {"n1", false}, {"n5", true}, {"n1", true}, {"n2", false},
			{"n3", false}, {"n2", true}, {"n3", true}, {"n4", false}, {"n4", true},
		} {
			members := c.members(w.main)
			w.use(append(members, change.name))
			if change.joins {
				c.join(change.name, members...)
			} else {
				c.leave(change.name)
			}
			w.use(c.members(w.main))
			time.Sleep(soak.Size(2*time.Second, 5*time.Second))
		}

		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}
		c.expectPeers(names...)
		b.check(names)
		for _, err := range b.failed {
			t.Errorf("failed: %v", err)
		}
	})
}

//test:race
func TestKilledNodesComeBackWithAllAcknowledgedWrites(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 4)
		m := startMachines(c, dir, names...)
		c.joinFirst(names)
		c.net.slow(3 * time.Millisecond)
		w := startWorkload(c, s, workInterval, names...)
		b := startBank(w, s)

		random := rand.New(rand.NewPCG(s, 300))
		kills := 0
		for range soak.Size(3, 10) {
			time.Sleep(time.Duration(random.IntN(10_000)) * time.Millisecond)
			var victims []string
			for _, i := range random.Perm(len(names))[:1+random.IntN(len(names))] {
				victims = append(victims, names[i])
			}
			kills += len(victims)

			start := m.killOrPowerOff(random)(victims)
			for _, name := range victims {
				time.Sleep(time.Duration(random.IntN(5000)) * time.Millisecond)
				start(name)
			}
			for _, name := range victims {
				c.awaitReady(c.node(name))
			}
		}

		t.Logf("%d killed", kills)
		w.end()
		c.awaitOneMap(names)
		w.expectOnce(names...)
		b.check(names)
	})
}

//test:race
func TestConcurrentJoinsAndLeavesFailNoRequest(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 11)
		c.startAll(names...)
		members, joiners := names[:6], names[6:]
		leavers, stay := members[:4], append(slices.Clone(members[4:]), joiners...)
		stay = stay[:6] // the last one leaves again
		leavers = append(slices.Clone(leavers), joiners[4])
		for _, name := range members[1:] {
			c.join(name, "n1")
		}

		data := numbered("k", 40)
		for _, k := range data {
			c.put("n1", k, k)
		}
		for _, name := range joiners {
			c.put(name, "of "+name, name)
		}

		c.net.slow(2 * time.Millisecond)
		w := startWorkload(c, s, workInterval, members[4:]...)

		var wg sync.WaitGroup
		r := rand.New(rand.NewPCG(s, 600))
		for _, name := range joiners {
			targets := slices.Clone(members)
			r.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
			wg.Go(func() {
				if _, err := c.tryJoin(name, targets...); err != nil {
					t.Errorf("%s joins: %v", name, err)
				}
			})
		}

		for _, name := range leavers[:4] {
			wg.Go(func() {
				if err := c.node(name).Leave(c.t.Context(), false); err != nil {
					t.Errorf("%s leaves: %v", name, err)
				}
			})
		}
		wg.Wait()
		c.leave(leavers[4])

		w.end()
		for _, err := range w.failed {
			t.Errorf("failed: %v", err)
		}

		c.awaitOneMap(stay)
		for _, k := range data {
			c.expect(k, k, stay...)
		}
		for _, name := range joiners {
			c.expect("of "+name, name, stay...)
		}
		for _, name := range leavers {
			c.expectPeers(name)
		}
	})
}

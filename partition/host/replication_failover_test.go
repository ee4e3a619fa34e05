package host

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

func TestFailoverReplacesKilledPrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		l := w.startLoad(3)

		for round := range 3 {
			time.Sleep(time.Second)
			victim := id(1 + round)
			disk := w.kill(victim)
			start := time.Now()
			w.wait(10*time.Second, "others take over", func() bool {
				for _, row := range w.shared.latest().Rows {
					if row.Primary == victim {
						return false
					}
				}
				return true
			})
			t.Logf("node %d: taken over after %v", victim, time.Since(start))

			time.Sleep(3 * time.Second)
			w.start(victim, disk, partition.Incarnation(round+2))
			w.waitUntilPlaced(20 * time.Second)
		}

		time.Sleep(time.Second)
		l.finish()
		w.waitUntilEqual(1, 2, 3)
	})
}

func TestIsolatedNodeServesNothingStaleAndCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := threeNodes(t)
		defer w.close()
		l := w.startLoad(4)
		for victim := id(1); victim <= 3; victim++ {
			time.Sleep(time.Second)
			w.isolate(victim, true)
			time.Sleep(6 * time.Second)
			w.isolate(victim, false)
			w.waitUntilPlaced(20 * time.Second)
		}
		time.Sleep(time.Second)
		l.finish()
		w.waitUntilEqual(1, 2, 3)
	})
}

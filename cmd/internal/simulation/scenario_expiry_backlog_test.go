package simulation

import (
	"fmt"
	"testing"
	"time"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

func TestNoKeyExpiresEarlyOrComesBackUnderBacklog(t *testing.T) {
	t.Parallel()
	if err := failOverUnderBacklog(t, soak.Seed(t)); err != nil {
		t.Error(err)
	}
}

// failOverUnderBacklog kills a node just before sessions fall due, so that its successors begin with a backlog. Renewals
// and transactions meet the expirer all the while. It returns the broken promises.
func failOverUnderBacklog(t *testing.T, seed uint64) (broken error) {
	w, dir := worldWith(seed, "applications", "sessions", "cold reads"), memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 3
		m, members := w.build(c, dir)
		load := newWorkload(c, time.Second, members...)
		a := newApps(w, load, &timeline{start: time.Now()})

		sessions := numbered(unreadSessions, 2000)
		harness.Must(c.t, a.putSessions(a.newClient("n2:1"), sessions))
		expired := time.Now().Add(sessionTTL)

		// With slow fsyncs, the expirer often reads a key whose renewal is not stored yet.
		for _, name := range members {
			m.disk(name).device.syncTime.Store(int64(burstFsync))
		}
		a.repeat("sliding", 100*time.Millisecond, a.extendAtLastMoment)

		time.Sleep(time.Until(expired) - 500*time.Millisecond)
		restart := m.kill([]string{"n1"})
		time.Sleep(time.Second)
		a.extendTooLate(sessions[len(sessions)-60:])

		time.Sleep(10 * time.Second)
		restart("n1")
		c.awaitReady(c.node("n1"))

		load.halt()
		a.assertAtEnd(a.checkNoSessionsStored)
		broken = a.check()
	})
	return broken
}

// extendTooLate tries to extend keys that have expired, but may still be stored.
func (a *apps) extendTooLate(keys []string) {
	c := a.newClient("n2:1", "n3:1")
	for i, key := range keys {
		a.load.spawn(func() {
			if extend(a.load.ctx, c, key, i%2 == 0) == nil {
				a.assertAtEnd(func() error { return fmt.Errorf("%s has come back", key) })
			}
		})
	}
}

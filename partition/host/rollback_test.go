package host

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
)

// The client has been sent a write that the partition then loses. The older replica's log reaches back to the
// client's checkpoint, and has nothing after it.
func TestAFeedSendsAPartitionAgainThatWasRolledBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 3, 1, 2, 3)
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2, 3} })
		w.waitUntilPlaced(10 * time.Second)
		w.put(1, "k", "old")
		f := newFollower(w)
		stop := f.start(1)
		f.awaitSynced(1)
		w.net.cut(3, true)
		w.shared.down(3)
		w.put(1, "k", "lost")
		f.awaitSynced(2)
		stop()

		w.kill(1)
		w.kill(2)
		w.shared.change(func(m *partition.Map) {
			m.Peers[2].State = partition.Active
			m.Table[0] = partition.Row{
				Epoch: partition.Epoch(m.Version), Term: partition.Term(m.Version), RolledBackAt: m.Version,
				Primary: 3, InSync: []id{3}, Target: []id{3}, MinInSync: 1,
			}
		})
		w.net.cut(3, false)
		w.expect(3, "k", "old")
		defer f.start(3)()
		f.expectTable(3)
	})
}

package chaos

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// sizeFaults show what only a cluster with much data shows: catch-up converges, and repair causes no outage.
// Each has the size in its name.
var sizeFaults = []fault{
	{"restart a replica of the large partition", isLarge, (*scene).restartHotKeyReplica},
	{"kill one, nearly full", isFull, func(s *scene) {
		victim := s.randomMember()
		s.kill(victim)
		s.awaitRepairWithinCapacity()
		s.must(s.restart(s.rng, victim))
	}},
	{"leave, nearly full", isFull, (*scene).leaveFullCluster},
}

// missedAdds is how many adds to the hot counter a node misses. A partition's log has fewer entries while all
// its replicas are there.
const missedAdds = 1000

// restartHotKeyReplica keeps a replica of the hot counter away for a while. It must catch up though the writes
// never pause. With its data it needs what was written meanwhile. Without, it needs its partitions once.
func (s *scene) restartHotKeyReplica() {
	s.must(s.awaitSettled())
	place, err := s.randomMember().Placement(hotCounter)
	s.must(err)
	all := s.shuffled()
	victim := all[slices.IndexFunc(all, func(m *member) bool { return place.InSyncOn(m.Name) })]
	others := s.healthy(victim)
	written := s.once.size()
	s.stopOrKill(victim)
	s.awaitAdds(missedAdds)
	before := s.transferred(others)
	s.must(s.restart(s.rng, victim))
	s.must(s.awaitSettled())
	s.awaitAdds(1)

	limit := 3*(s.once.size()-written) + largePartitionBytes/4 // the fourth is for the small writes of other clients
	if !s.durable {
		limit += s.once.size() * 6 / 5
	}
	sent := s.transferred(others) - before
	s.log("%s has caught up with %d kB", victim.Name, sent>>10)
	if sent > limit {
		s.must(fmt.Errorf("%s was sent %d MiB to catch up, want %d MiB at most", victim.Name, sent>>20, limit>>20))
	}
}

// awaitAdds waits until the hot counter has risen by so much. It may rise slowly, but must not stand still.
func (s *scene) awaitAdds(count int64) {
	for sum, end := s.hot.sum(), s.hot.sum()+count; sum < end; sum = s.hot.sum() {
		s.must(harness.Poll(failoverTimeout, func() error {
			if s.hot.sum() == sum {
				return fmt.Errorf("the hot counter stands at %d", sum)
			}
			return nil
		}))
	}
}

// transferred returns how many bytes the members have sent in transfers since their starts.
func (s *scene) transferred(members []*member) (bytes int) {
	for _, m := range members {
		sent, err := m.Metric("dht_transfer_bytes_total")
		s.must(err)
		bytes += int(sent)
	}
	return bytes
}

// leaveFullCluster asks a member to leave whose replicas hardly fit on the others. The leave may be refused,
// wait for room or end, but clients must be able to write.
func (s *scene) leaveFullCluster() {
	leaver := s.randomMember()
	s.withdraw(leaver)
	result := leaver.startLeave()
	s.awaitRepairWithinCapacity(leaver)
	if len(result) == 0 {
		s.log("the leave waits, and is cancelled: %v", leaver.CancelLeave())
	}
	err := <-result
	s.log("the leave: %v", err)
	var refusal *harness.StatusError
	switch {
	case err == nil:
		s.must(s.join(leaver))
	case errors.As(err, &refusal) && refusal.Status == http.StatusConflict:
		s.admit(leaver)
	default:
		s.must(fmt.Errorf("%s leaves: %w", leaver.Name, err))
	}
}

// awaitRepairWithinCapacity waits until replicas move no more, from the members without a fault and from other senders. No
// member may run out of space meanwhile, and then each partition must take writes.
func (s *scene) awaitRepairWithinCapacity(senders ...*member) {
	const quiet = 2 * replaceAfter
	senders = append(senders, s.healthy()...)
	first := s.transferred(senders)
	sent, movedAt := first, time.Now()
	s.must(harness.PollEvery(2*retryInterval, settleTimeout, func() error {
		for _, m := range s.healthy() {
			readOnly, err := m.Metric("dht_disk_read_only")
			if s.must(err); readOnly > 0 {
				return harness.Permanent(fmt.Errorf("%s is full after %d MiB were moved", m.Name, (sent-first)>>20))
			}
		}
		if now := s.transferred(senders); now != sent {
			sent, movedAt = now, time.Now()
		}
		if time.Since(movedAt) < quiet {
			return fmt.Errorf("replicas move: %d MiB so far", (sent-first)>>20)
		}
		return nil
	}))
	s.log("%d MiB were moved", (sent-first)>>20)
	s.awaitWrites(s.healthy()...)
}

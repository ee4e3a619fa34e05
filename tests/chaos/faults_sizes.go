package chaos

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"pipelinedht/tests/harness"
)

// sizeFaults need a cluster with a lot of data. They check that catch-up converges and that repair causes no outage.
// Each name must contain the value of a size constant, which run.pickFault uses to prefer these faults.
var sizeFaults = []fault{
	{"restart a replica of the large partition", isLarge, (*faultState).restartHotKeyReplica},
	{"kill one, nearly full", isFull, func(s *faultState) {
		victim := s.randomMember()
		s.kill(victim)
		s.awaitRepairWithinCapacity()
		s.must(s.restart(s.rng, victim))
	}},
	{"leave, nearly full", isFull, (*faultState).leaveFullCluster},
}

// missedAdds is how many adds to the hot counter the stopped replica misses. That is more than a partition's log holds
// while all its replicas are up.
const missedAdds = 1000

// restartHotKeyReplica stops a replica of the hot counter for a while, and checks that it catches up under continuous
// writes. The transfer may be at most three times the size of the missed writes, plus a fixed allowance. An in-memory
// node may also receive each partition once.
func (s *faultState) restartHotKeyReplica() {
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

	limit := 3*(s.once.size()-written) + largePartitionBytes/4 // the second term allows for other small writes
	if !s.durable {
		limit += s.once.size() * 6 / 5
	}
	sent := s.transferred(others) - before
	s.log("%s has caught up with %d kB", victim.Name, sent>>10)
	if sent > limit {
		s.must(fmt.Errorf("%s was sent %d MiB to catch up, want %d MiB at most", victim.Name, sent>>20, limit>>20))
	}
}

// awaitAdds waits until the hot counter has risen by count. It may rise slowly, but must not stall.
func (s *faultState) awaitAdds(count int64) {
	for sum, end := s.hot.sum(), s.hot.sum()+count; sum < end; sum = s.hot.sum() {
		s.must(harness.Poll(failoverTimeout, func() error {
			if s.hot.sum() == sum {
				return fmt.Errorf("the hot counter has stalled at %d", sum)
			}
			return nil
		}))
	}
}

// transferred returns the bytes that the members have sent in transfers since they started.
func (s *faultState) transferred(members []*member) (bytes int) {
	for _, m := range members {
		sent, err := m.Metric("dht_transfer_bytes_total")
		s.must(err)
		bytes += int(sent)
	}
	return bytes
}

// leaveFullCluster asks a member to leave when the other nodes barely have space for its replicas. The leave may be
// rejected, wait for space or complete, but clients must be able to write.
func (s *faultState) leaveFullCluster() {
	leaver := s.randomMember()
	s.withdraw(leaver)
	result := leaver.startLeave()
	s.awaitRemoval(leaver, result)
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

// awaitRepairWithinCapacity waits until the healthy members and the additional senders have stopped transferring
// replicas. No member may run out of space meanwhile, and afterwards every partition must accept writes.
func (s *faultState) awaitRepairWithinCapacity(senders ...*member) {
	const quiet = 2 * replaceAfter
	senders = append(senders, s.healthy()...)
	first := s.transferred(senders)
	sent, movedAt := first, time.Now()

	s.must(harness.PollEvery(2*retryInterval, settleTimeout, func() error {
		for _, m := range s.healthy() {
			readOnly, err := m.Metric("dht_disk_read_only")
			s.must(err)
			if readOnly > 0 {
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

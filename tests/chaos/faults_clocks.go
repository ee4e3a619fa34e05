package chaos

import (
	"fmt"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// clockFaults restart all nodes with a wrong wall clock, and correct it a few seconds later as NTP would. All nodes
// must stop, because restarted nodes would otherwise take the time from a running node and ignore their wall clocks.
//
// No fault sets the clocks minutes ahead. Nodes cannot distinguish that from real downtime, so they would correctly
// expire keys early.
var clockFaults = []fault{
	{"stop all, their clocks are minutes behind at boot", hasFailpoints, func(s *faultState) {
		s.bootAtWrongTime(-s.randDuration(2*time.Minute, time.Hour))
	}},
	{"stop all, their clocks are years behind at boot", hasFailpoints, func(s *faultState) {
		s.bootAtWrongTime(-s.randDuration(year, 50*year))
	}},
	{"stop all, their clocks are years ahead at boot", hasFailpoints, func(s *faultState) {
		s.bootAtWrongTime(s.randDuration(year, 50*year))
	}},
}

const year = 365 * 24 * time.Hour

// maxSessionTTL is chosen so that some sessions expire while the nodes are down, and others after the clocks have been
// corrected.
const maxSessionTTL = 25 * time.Second

// bootAtWrongTime restarts all nodes with wall clocks that are wrong by offset for some seconds. Sessions must expire
// neither early nor late.
func (s *faultState) bootAtWrongTime(offset time.Duration) {
	all := s.shuffled()
	defer markFaulty(all...)()
	sessions := s.createSessions(all)
	from, correctedAfter := s.history.Now(), s.randDuration(5*time.Second, 15*time.Second).Round(time.Second)
	s.stopOrKill(all...)
	s.sleep(0, 2*lockTTL)
	env := fmt.Sprintf("DHT_TEST_CLOCK=%v,%v", offset.Round(time.Second), correctedAfter)
	s.log("%s", env)
	s.must(s.restartWithFailpoint(env, all...))
	s.history.RecordClockOutage(from, s.history.Now()+correctedAfter)
	s.awaitExpiry(append(sessions, s.createSessions(all)...))
}

// createSessions writes registers with random TTLs, and returns their keys.
func (s *faultState) createSessions(members []*member) []string {
	var keys []string
	round := s.rng.Uint32()
	for i := range 20 {
		in := lincheck.Input{
			Kind: lincheck.Write, Key: fmt.Sprintf("session-%08x-%d", round, i), Value: fmt.Sprint("session ", i),
			TTL: s.randDuration(time.Second, maxSessionTTL).Round(time.Second),
		}
		keys = append(keys, in.Key)
		_, _, _ = harness.Send(s.history, faultClient, members[i%len(members)].Client, in)
	}
	return keys
}

// awaitExpiry polls the keys until all have expired. The reads go into the history, whose check verifies the expiry
// times.
func (s *faultState) awaitExpiry(keys []string) {
	s.must(harness.PollEvery(200*time.Millisecond, 2*maxSessionTTL, func() error {
		left := 0
		for i, key := range keys {
			in := lincheck.Input{Kind: lincheck.Read, Key: key}
			out, outcome, _ := harness.Send(s.history, faultClient+1+i, s.members[i%len(s.members)].Client, in)
			if outcome != harness.Done || out.Found {
				left++
			}
		}
		if left > 0 {
			return fmt.Errorf("%d of %d sessions have not expired", left, len(keys))
		}
		return nil
	}))
}

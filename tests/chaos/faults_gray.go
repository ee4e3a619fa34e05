package chaos

import (
	"time"

	"pipelinedht/tests/faultinject"
)

const (
	mtuBlackhole = iota
	slowDisk
	proxyRetries
)

// grayFaults are gray failures: everything is up, but something works badly. A soak run ends with one of them.
var grayFaults = [...]fault{
	mtuBlackhole: {"lose large packets between two nodes", hasProxies, func(s *faultState) {
		t := s.pickTarget(func(*member, []*member) bool { return true })
		if t == nil {
			return
		}
		primary, follower := t.replicas[0], t.replicas[1]
		defer markFaulty(primary, follower)()
		routes := faultinject.RoutesBetween(names(primary), names(follower))
		s.net.Set(faultinject.Rule{DropLarge: true}, routes[:1+s.rng.IntN(2)]...)
		s.fillPartition(t.partition) // succeeds only once one of the two nodes leaves the in-sync set
		s.sleep(4*time.Second, 10*time.Second)
		s.net.Heal()
	}},
	slowDisk: {"a slow disk", hasFaultyDisks, func(s *faultState) {
		victim := s.randomMember()
		defer markFaulty(victim)()
		victim.disk.Set(faultinject.SyncDelay(700 * time.Millisecond))
		s.awaitFailover()
		s.sleep(4*time.Second, 10*time.Second)
		victim.disk.Heal()
	}},
	proxyRetries: {"a proxy repeats requests", nil, func(s *faultState) {
		s.withRetryingProxies(func() {
			if s.sleep(2*time.Second, 5*time.Second); s.rng.IntN(2) == 0 {
				s.freeze(s.randomMember()) // so that abandoned attempts take effect late
			}
		})
	}},
}

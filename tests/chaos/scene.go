package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// scene is where a fault happens.
type scene struct {
	*cluster
	rng     *rand.Rand
	history *lincheck.History
	once    *writeOnceKeys
	hot     *hotKeys
	log     func(format string, args ...any)
	settled bool // the cluster was settled when the fault began
}

const (
	// failoverTimeout is how long the partitions of a lost node may give no answers. The promise is seconds.
	// make bench measures them. Here the limit is higher, because other work runs on the same machine.
	failoverTimeout = 60 * time.Second
	// dataLossAdvice is in the refusal of a write to a partition that only dead nodes have.
	dataLossAdvice = "dht forget --lose-data"
	// faultClient is the number, in the history, of the first client of a fault.
	faultClient = 1_000_000
)

// faultFailure is the panic of must.
type faultFailure struct{ error }

// must ends the fault if something did not work that has to work in spite of the fault. The caller of happen
// recovers.
func (s *scene) must(err error) {
	if err != nil {
		panic(faultFailure{err})
	}
}

// randomMember returns a random member without a fault, except some.
func (s *scene) randomMember(except ...*member) *member {
	healthy := s.healthy(except...)
	return healthy[s.rng.IntN(len(healthy))]
}

// shuffled returns all members in random order.
func (s *scene) shuffled() []*member {
	all := slices.Clone(s.members)
	s.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// mustLeader returns the member that leads Raft.
func (s *scene) mustLeader() *member {
	leader, err := s.leader()
	s.must(err)
	return leader
}

// randDuration returns a random time of at least low and less than high.
func (s *scene) randDuration(low, high time.Duration) time.Duration {
	return low + time.Duration(s.rng.Int64N(int64(high-low)))
}

// sleep lets a random time pass.
func (s *scene) sleep(low, high time.Duration) { <-time.After(s.randDuration(low, high)) }

// markFaulty notes that members are about to have a fault. recovered notes that it is over.
func markFaulty(members ...*member) (endFault func()) {
	for _, m := range members {
		m.beginFault()
	}
	return func() {
		for _, m := range members {
			m.endFault()
		}
	}
}

// awaitFailover waits until the members without a fault serve everything. It does nothing if the cluster had
// not settled before the fault, because then other members may have the only copies of a partition.
func (s *scene) awaitFailover() {
	if s.settled {
		start := time.Now()
		s.awaitWrites(s.healthy()...)
		s.log("the others serve all partitions after %v", time.Since(start).Round(time.Millisecond))
	}
}

// awaitWrites waits until each partition takes writes through the members. When it has waited in vain for
// one, it asks each of the others only once.
func (s *scene) awaitWrites(members ...*member) {
	var gaveUp atomic.Bool
	s.must(harness.EachKey(harness.KeyOfEachPartition(s.partitions), 8, func(i int, key string) error {
		err := harness.PollEvery(retryInterval, failoverTimeout, func() error {
			in := lincheck.Input{Kind: lincheck.Write, Key: key, Value: fmt.Sprintf("at %v", s.history.Now())}
			_, _, err := harness.Send(s.history, faultClient+i, members[i%len(members)].Client, in)
			if err != nil && (gaveUp.Load() || s.failOnDataLoss && strings.Contains(err.Error(), dataLossAdvice)) {
				return harness.Permanent(err)
			}
			return err
		})
		if err != nil {
			gaveUp.Store(true)
		}
		return err
	}))
}

// restartWithFailpoint is restart with a variable that makes the clocks or disks of these nodes bad.
func (s *scene) restartWithFailpoint(variable string, nodes ...*member) error {
	for _, m := range nodes {
		m.SetProgram(s.failpointProgram)
		m.SetEnv(append(slices.Clone(s.env), variable)...)
	}
	err := s.restart(s.rng, nodes...)
	for _, m := range nodes {
		m.SetProgram(s.program)
		m.SetEnv(s.env...)
	}
	return err
}

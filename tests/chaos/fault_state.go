package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// faultState gives a running fault access to the cluster and the workload.
type faultState struct {
	*cluster
	rng     *rand.Rand
	history *lincheck.History
	once    *writeOnceKeys
	hot     *hotKeys
	log     func(format string, args ...any)
	settled bool // the cluster was settled when the fault began
}

const (
	// failoverTimeout is how long the partitions of a lost node may be unavailable. The documented time is seconds,
	// and make bench-faults measures it. This limit is generous, because the machine may be busy.
	failoverTimeout = 60 * time.Second
	// dataLossAdvice appears in the error for a write to a partition whose in-sync replicas are all down.
	dataLossAdvice = "dht forget --lose-data"
	// faultClient is the lowest client ID that faults use in the history.
	faultClient = 1_000_000
)

// faultFailure is the panic value with which faultState.must aborts a fault.
type faultFailure struct{ error }

// must aborts the fault by panicking if err is not nil. run.inject recovers the panic and records a violation.
func (s *faultState) must(err error) {
	if err != nil {
		panic(faultFailure{err})
	}
}

// randomMember returns a random healthy member that is not in except.
func (s *faultState) randomMember(except ...*member) *member {
	healthy := s.healthy(except...)
	return healthy[s.rng.IntN(len(healthy))]
}

// shuffled returns all members in random order.
func (s *faultState) shuffled() []*member {
	all := slices.Clone(s.members)
	s.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

func (s *faultState) mustLeader() *member {
	leader, err := s.leader()
	s.must(err)
	return leader
}

// randDuration returns a random duration in [low, high).
func (s *faultState) randDuration(low, high time.Duration) time.Duration {
	return low + time.Duration(s.rng.Int64N(int64(high-low)))
}

// sleep sleeps for a random duration in [low, high).
func (s *faultState) sleep(low, high time.Duration) { <-time.After(s.randDuration(low, high)) }

// markFaulty marks the members as affected by a fault until endFault is called.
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

// awaitFailover waits until every partition accepts writes through the healthy members. It does nothing if the cluster
// was not settled before the fault, because then the victims may have a partition's only replicas.
func (s *faultState) awaitFailover() {
	if s.settled {
		start := time.Now()
		s.awaitWrites(s.healthy()...)
		s.log("the others serve all partitions after %v", time.Since(start).Round(time.Millisecond))
	}
}

// awaitWrites waits until every partition accepts a write through the members.
func (s *faultState) awaitWrites(members ...*member) { s.awaitWritesBy(8, members) }

// awaitWritesBy is like awaitWrites, with the given number of concurrent writers. After one partition fails, the others
// are not retried, so that their timeouts do not add up.
func (s *faultState) awaitWritesBy(writers int, members []*member) {
	var gaveUp atomic.Bool
	s.must(harness.EachKey(harness.KeyOfEachPartition(s.partitions), writers, func(i int, key string) error {
		err := harness.PollEvery(retryInterval, failoverTimeout, func() error {
			in := lincheck.Input{Kind: lincheck.Write, Key: key, Value: fmt.Sprintf("at %v", s.history.Now())}
			_, _, err := harness.Send(s.history, faultClient+i, members[i%len(members)].Client, in)
			if err != nil && (gaveUp.Load() || (s.failOnDataLoss && strings.Contains(err.Error(), dataLossAdvice))) {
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

// restartWithFailpoint restarts nodes with the failpoint binary and an environment variable, for this start only.
func (s *faultState) restartWithFailpoint(variable string, nodes ...*member) error {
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

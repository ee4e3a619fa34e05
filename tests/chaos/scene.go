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
	once    *once
	hot     *hot
	log     func(format string, args ...any)
	settled bool // the cluster was settled when the fault began
}

const (
	// servedWithin is how long the partitions of a lost node may give no answers. The promise is seconds.
	// make bench measures them. Here the limit is higher, because other work runs on the same machine.
	servedWithin = 60 * time.Second
	// giveUpAdvice is in the refusal of a write to a partition that only dead nodes have.
	giveUpAdvice = "dht forget --lose-data"
	// faultClient is the number, in the history, of the first client of a fault.
	faultClient = 1_000_000
)

// stuck is the panic of must.
type stuck struct{ error }

// must ends the fault if something did not work that has to work in spite of the fault. The caller of happen
// recovers.
func (s *scene) must(err error) {
	if err != nil {
		panic(stuck{err})
	}
}

// any returns a random member without a fault, except some.
func (s *scene) any(but ...*member) *member {
	well := s.well(but...)
	return well[s.rng.IntN(len(well))]
}

// shuffled returns all members in random order.
func (s *scene) shuffled() []*member {
	all := slices.Clone(s.members)
	s.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// mustLead returns the member that leads Raft.
func (s *scene) mustLead() *member {
	leader, err := s.leader()
	s.must(err)
	return leader
}

// between returns a random time of at least low and less than high.
func (s *scene) between(low, high time.Duration) time.Duration {
	return low + time.Duration(s.rng.Int64N(int64(high-low)))
}

// wait lets a random time pass.
func (s *scene) wait(low, high time.Duration) { <-time.After(s.between(low, high)) }

// afflict notes that members are about to have a fault. recovered notes that it is over.
func afflict(members ...*member) (recovered func()) {
	for _, m := range members {
		m.beginFault()
	}
	return func() {
		for _, m := range members {
			m.endFault()
		}
	}
}

// awaitOthers waits until the members without a fault serve everything. It does nothing if the cluster had
// not settled before the fault, because then other members may have the only copies of a partition.
func (s *scene) awaitOthers() {
	if s.settled {
		begun := time.Now()
		s.awaitWrites(s.well()...)
		s.log("the others serve all partitions after %v", time.Since(begun).Round(time.Millisecond))
	}
}

// awaitWrites waits until each partition takes writes through the members. When it has waited in vain for
// one, it asks each of the others only once.
func (s *scene) awaitWrites(members ...*member) {
	var inVain atomic.Bool
	s.must(harness.EachKey(harness.KeyOfEachPartition(s.partitions), 8, func(i int, key string) error {
		err := harness.PollEvery(askAgain, servedWithin, func() error {
			in := lincheck.Input{Kind: lincheck.Write, Key: key, Value: fmt.Sprintf("at %v", s.history.Now())}
			_, _, err := harness.Send(s.history, faultClient+i, members[i%len(members)].Client, in)
			if err != nil && (inVain.Load() || s.givesUp && strings.Contains(err.Error(), giveUpAdvice)) {
				return harness.Permanent(err)
			}
			return err
		})
		if err != nil {
			inVain.Store(true)
		}
		return err
	}))
}

// restartWith is restart with a variable that makes the clocks or disks of these nodes bad.
func (s *scene) restartWith(variable string, nodes ...*member) error {
	for _, m := range nodes {
		m.SetProgram(s.switches)
		m.SetEnv(append(slices.Clone(s.env), variable)...)
	}
	err := s.restart(s.rng, nodes...)
	for _, m := range nodes {
		m.SetProgram(s.program)
		m.SetEnv(s.env...)
	}
	return err
}

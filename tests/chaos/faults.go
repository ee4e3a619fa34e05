package chaos

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// fault is something that goes wrong for a while. Afterwards every process runs again and the network is
// whole. But the cluster may still be busy with the consequences.
//
// No fault may destroy all copies of a partition, because acknowledged writes would be lost then, and this
// would not be a mistake of the cluster. Only nodes without data directories, or with wiped ones, lose
// copies.
type fault struct {
	name   string
	can    func(*cluster) bool // whether the cluster allows it now; nil: always
	happen func(*scene)        // ends early by scene.must
}

// faults returns the faults that can happen now and whose name contains a text.
func faults(c *cluster, named string) []fault {
	all := slices.Concat(
		processFaults, zoneFaults, networkFaults, minorityFaults, partitionFaults, membershipFaults, listFaults, clockFaults,
		settingFaults, sizeFaults, grayFaults[:])
	if isFull(c) { // many of the others need a leave to succeed
		all = slices.Concat(processFaults, sizeFaults)
	}
	return slices.DeleteFunc(all, func(f fault) bool { return !strings.Contains(f.name, named) || !f.isPossible(c) })
}

func (f fault) isPossible(c *cluster) bool { return f.can == nil || f.can(c) }

// Conditions of faults.
func durable(c *cluster) bool    { return c.durable }
func fiveNodes(c *cluster) bool  { return len(c.members) >= 5 }
func hasProxies(c *cluster) bool { return c.net != nil }

func hasSwitches(c *cluster) bool { return c.durable && c.switches != "" }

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

var processFaults = []fault{
	{"kill one", nil, func(s *scene) {
		if s.rng.IntN(2) == 0 { // it comes back before the others have noticed
			victim := s.any()
			s.kill(victim)
			s.wait(0, 500*time.Millisecond)
			s.must(s.restart(s.rng, victim))
			return
		}
		s.killForAWhile(s.any())
	}},
	{"kill Raft's leader", nil, func(s *scene) { s.killForAWhile(s.mustLead()) }},
	{"kill two at once", fiveNodes, func(s *scene) { // as many as may die of three copies
		first := s.any()
		s.killForAWhile(first, s.any(first))
	}},
	{"kill all at once", durable, func(s *scene) {
		all := s.shuffled()
		s.kill(all...)
		s.wait(0, time.Second)
		s.must(s.restart(s.rng, all...))
	}},
	{"kill a majority", durable, func(s *scene) { // for a while the map cannot change
		all := s.shuffled()
		defer afflict(all...)() // those that live wait for the dead
		victims := all[:len(all)/2+1]
		s.kill(victims...)
		s.wait(0, 4*time.Second)
		s.must(s.restart(s.rng, victims...))
	}},
	{"kill one again and again", durable, func(s *scene) { // soon after each start
		victim := s.any()
		for range 4 {
			s.kill(victim)
			s.wait(0, 300*time.Millisecond)
			s.must(victim.launch(victim.Port))
			s.wait(0, 2*time.Second)
		}
		s.kill(victim)
		s.must(s.restart(s.rng, victim))
	}},
	{"freeze one", nil, func(s *scene) { s.freeze(s.any()) }},
	{"freeze Raft's leader", nil, func(s *scene) { s.freeze(s.mustLead()) }},
	{"freeze all at once", nil, func(s *scene) { // like a machine that is suspended
		all := s.shuffled()
		defer afflict(all...)()
		for _, m := range all {
			s.must(m.Freeze())
		}
		s.wait(500*time.Millisecond, 6*time.Second)
		for _, m := range s.shuffled() {
			s.must(m.Thaw())
			s.wait(0, 300*time.Millisecond)
		}
	}},
	{"kill one while another is frozen", fiveNodes, func(s *scene) {
		dead := s.any()
		frozen := s.any(dead)
		defer afflict(frozen)()
		s.must(frozen.Freeze())
		s.wait(0, 3*time.Second)
		s.kill(dead)
		s.wait(0, 4*time.Second)
		s.must(frozen.Thaw())
		s.must(s.restart(s.rng, dead))
	}},
	{"stop one (SIGTERM)", nil, func(s *scene) {
		victim := s.any()
		s.must(s.stop(victim))
		s.awaitOthers()
		s.wait(0, 4*time.Second)
		s.must(s.restart(s.rng, victim))
	}},
	{"stop all, a majority comes back first", durable, func(s *scene) {
		all := s.shuffled()
		defer afflict(all...)() // those that are back wait for the others
		first := s.shuffled()[:len(all)/2+1]
		if s.stopOrKill(all...) {
			s.must(s.restart(s.rng, first...))
			if len(all)-len(first) < replicas { // each partition has a copy that is back
				s.awaitWrites(first...)
			}
		} else { // the last ones to stop may have the newest data alone
			for _, m := range first {
				s.must(m.launch(m.Port))
			}
		}
		s.wait(0, 4*time.Second)
		s.must(s.restart(s.rng, s.down()...))
		for _, m := range first {
			s.must(m.WaitReady(readyWithin))
		}
	}},
	{"stop all, they come back at new addresses", func(c *cluster) bool { return c.durable && c.net == nil }, func(s *scene) {
		all := s.shuffled()
		defer afflict(all...)()
		s.stopOrKill(all...)
		s.must(s.moveAll())
	}},
	{"put a directory back", durable, func(s *scene) { // as it was some time ago
		victim := s.any()
		s.must(s.copyData(victim))
		s.wait(0, 5*time.Second)
		down := []*member{victim}
		if s.rng.IntN(2) == 0 {
			down = s.shuffled()
		}
		s.kill(down...)
		s.must(victim.putDataBack())
		s.must(s.restart(s.rng, down...))
	}},
	{"rolling restart (SIGTERM)", durable, func(s *scene) {
		for _, m := range slices.Clone(s.members) {
			s.must(s.stop(m))
			s.must(s.restart(s.rng, m))
		}
	}},
}

// killForAWhile kills the victims and waits until others serve their partitions. Some time later it starts
// the victims again.
func (s *scene) killForAWhile(victims ...*member) {
	s.kill(victims...)
	s.awaitOthers()
	s.wait(0, 4*time.Second)
	s.must(s.restart(s.rng, victims...))
}

// stopOrKill ends nodes. Either all get SIGTERM at once, or each in this order gets SIGTERM or kill -9, with
// random pauses.
func (s *scene) stopOrKill(nodes ...*member) (atOnce bool) {
	if s.rng.IntN(2) == 0 {
		s.must(harness.Concurrently(nodes, s.stop))
		return true
	}
	for _, m := range nodes {
		if s.rng.IntN(3) == 0 {
			s.kill(m)
		} else {
			s.must(s.stop(m))
		}
		if s.rng.IntN(2) == 0 {
			s.wait(0, 5*time.Second)
		}
	}
	return false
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

// copyData copies the data directory of a node while the node is frozen. So the copy is like a snapshot of
// its disk.
func (s *scene) copyData(m *member) error {
	defer afflict(m)()
	if err := m.Freeze(); err != nil {
		return err
	}
	return errors.Join(os.CopyFS(m.DataDir+".copy", os.DirFS(m.DataDir)), m.Thaw())
}

// freeze stops the victims for up to ten seconds, which is longer than their leases last.
func (s *scene) freeze(victims ...*member) {
	defer afflict(victims...)()
	for _, m := range victims {
		s.must(m.Freeze())
	}
	s.wait(4*time.Second, 10*time.Second)
	s.awaitOthers()
	for _, m := range victims {
		s.must(m.Thaw())
	}
}

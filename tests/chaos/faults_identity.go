package chaos

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/harness"
)

// identityFaults test guarantee P13: an empty node must not found a second cluster, and a clone must not replace a live
// node.
var identityFaults = []fault{
	{"start one empty and cut off", hasProxies, (*faultState).startEmptyAndCutOff},
	{"run a copy of a live node", isDurable, (*faultState).runCopy},
}

// startEmptyAndCutOff restarts a node without its data, listed first in --bootstrap-expect, and isolates it for longer
// than a bootstrap takes. The node must not found its own cluster.
func (s *faultState) startEmptyAndCutOff() {
	s.must(s.awaitSettled()) // so that the victim holds no partition's only replica
	victim := s.randomMember()
	founders := slices.Concat([]*member{victim}, s.healthy(victim))
	flags := append(joinFlags(contacts(founders...)...), "--bootstrap-expect", strings.Join(names(founders...), ","))
	s.kill(victim)
	s.must(os.RemoveAll(victim.DataDir))
	s.net.Set(s.cutOrHold(), s.routesAround(victim)...)
	s.must(victim.launch(victim.Port, flags...))
	s.sleep(10*time.Second, 14*time.Second)
	if victim.CheckReady() == nil {
		s.must(fmt.Errorf("%s is ready as a cluster of its own", victim.Name))
	}
	s.net.Heal()
	s.must(victim.WaitReady(readyTimeout))
	victim.endFault()
}

// runCopy starts a process on a copy of a node's data directory, and then restarts the original.
func (s *faultState) runCopy() {
	original := s.randomMember()
	s.must(s.snapshotDataDir(original))
	s.must(s.awaitSettled()) // a clone is allowed to replace an unresponsive node

	dir, err := os.MkdirTemp(s.dir, "copy-")
	s.must(err)
	clone := harness.NewNode(s.t, harness.Spec{
		Name: original.Name, Dir: dir, Durable: true, Program: s.program, Env: s.env, Args: s.args(original, s.zonesConfigured),
	})
	s.must(os.Rename(original.DataDir+".copy", clone.DataDir))
	clone.Launch(harness.FreePort(s.t), "--join", s.randomMember(original).Address()) // otherwise it would call no member
	defer clone.Kill()

	s.must(harness.PollEvery(retryInterval, readyTimeout, func() error {
		if err := s.checkNotDisplaced(original, clone); err != nil {
			return harness.Permanent(err)
		}
		if !strings.Contains(clone.Log(), "stays out of its cluster") {
			return fmt.Errorf("the copy of %s has not withdrawn", original.Name)
		}
		return nil
	}))

	s.kill(original)
	s.sleep(2*time.Second, 5*time.Second)
	s.must(s.checkNotDisplaced(original, clone))
	s.must(s.restart(s.rng, original))
}

// checkNotDisplaced returns an error if another member's partition map lists the clone instead of the original.
func (s *faultState) checkNotDisplaced(original *member, clone *harness.Node) error {
	ring, err := s.randomMember(original).Ring()
	if err != nil {
		return err
	}
	for _, p := range ring.Peers {
		if strings.HasSuffix(p.Address, fmt.Sprintf(":%d", clone.Port)) {
			return fmt.Errorf("a copy has displaced %s", original.Name)
		}
	}
	return nil
}

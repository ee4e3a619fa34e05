package simulation

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/soak"
)

var (
	worldsFlag = flag.Int("worlds", soak.Size(2, 12), "how many worlds the whole-server simulation draws, from -seed on")
	withFlag   = flag.String("with", "", "run only those of them whose traits and faults match this regular expression")
)

func TestWorldsAtRandom(t *testing.T) {
	wanted := regexp.MustCompile(*withFlag)
	first := soak.Seed(t)
	for i := range uint64(*worldsFlag) {
		seed := first + i
		w := drawWorld(seed)
		if !wanted.MatchString(w.String()) {
			continue
		}

		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			note(t, "to run it again: go test -tags=soak ./cmd/internal/simulation -run WorldsAtRandom -seed=%d -worlds=1 -count=5", seed)
			runWorld(t, w, nil)
		})
	}
}

// Few seeds generate this combination of traits, so it has a dedicated test.
func TestJoinsLeavesAndFaultsAtRandom(t *testing.T) {
	t.Parallel()
	w := worldWith(soak.Seed(t), "churn", "wrong clocks", "overlapping faults", "short logs", soak.Size("bursty load", "long churn"))
	runWorld(t, w, nil)
}

func TestSessionsExpireOnColdDisks(t *testing.T) {
	t.Parallel()
	w := worldWith(soak.Seed(t), "applications", "sessions", "cold reads")
	w.length = sessionTTL + 20*time.Second
	runWorld(t, w, nil)
}

func TestInjectedFullDiskIsReportedInStatus(t *testing.T) {
	runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
		defer f.fillDisk(leader)()
		time.Sleep(5 * time.Second)

		expectWords(t, fmt.Sprint(f.c.status(followers[0]).Reasons), leader, "takes no new values")
		f.c.expectWritable(5*time.Second, followers...)
	})
}

// checkWaits tolerates long waits during an outage, so recording an outage that did not happen would weaken the check.
func TestNoOutageIsRecordedForSkippedNodes(t *testing.T) {
	seen := runScript(t, idleWorld, func(f *faults, _ string, _ []string) {
		for _, name := range f.machines.reserve(f.machines.names) {
			defer f.machines.release(name)
		}

		r := f.world.random("restarts")
		f.killAll(r)
		f.rollingRestart(r)
	})

	if slices.ContainsFunc(seen.timeline.incidents, (*incident).isOutage) {
		t.Errorf("no node has stopped, but the timeline says:%v", seen.timeline)
	}
}

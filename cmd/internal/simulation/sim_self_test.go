package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
)

// This file tests the simulator itself.

// The fault schedule must not depend on how many random numbers a fault consumes. That count varies between runs, for
// example with the number of open connections.
func TestSameSeedProducesSameFaultSchedule(t *testing.T) {
	schedule := func(draws int) (drawn []string) {
		w := worldWith(1, "a storm")
		for _, name := range numbered("fault", 3) {
			w.faults = append(w.faults, fault{name: name, share: 1, inject: func(f *faults, r *rand.Rand) {
				drawn = append(drawn, fmt.Sprint(f.timeline.now(), name, f.member(r)))
				r.Perm(draws)
			}})
		}

		runSim(t, func(c *cluster) {
			f := startFaults(w, &loadBursts{world: w, load: &workload{c: c}, timeline: &timeline{start: time.Now()}}, &machines{c: c})
			time.Sleep(w.length)
			f.end()
		})
		return drawn
	}

	if few, many := schedule(2), schedule(20); len(few) == 0 || !slices.Equal(few, many) {
		t.Errorf("the faults differ:\n%v\n%v", few, many)
	}
}

func TestEveryCheckCanFail(t *testing.T) {
	const s = time.Second
	minutes := span{10 * s, 200 * s}
	on := func(node string, e effect) *incident {
		return &incident{span: minutes, nodes: []string{node}, effect: e, delay: 120 * time.Millisecond}
	}
	says := func(health status.Health, slowNode ...status.SlowNode) []statusSample {
		return []statusSample{{at: 100 * s, Status: &status.Status{AnsweredBy: "n1", Health: health, SlowNodes: slowNode}}}
	}
	waits := []wait{{span: span{80 * s, 120 * s}, via: "n1"}}
	slowPuts := slices.Repeat([]wait{{span: span{50 * s, 51 * s}, what: "PUT"}}, 30)

	cases := map[string]struct {
		seen      *observer
		incidents []*incident
	}{
		"progress":  {&observer{calls: waits}, []*incident{on("n2", stops)}},
		"readiness": {&observer{unready: waits}, []*incident{on("n1", slowsDisk)}},
		"speed":     {&observer{calls: slowPuts}, []*incident{on("n2", slowsDisk)}},
		"exits":     {&observer{}, []*incident{on("n1", stallsDisk)}},
		"health":    {&observer{calls: waits, statuses: says(status.Healthy)}, nil},
		"naming":    {&observer{statuses: says(status.Degraded)}, []*incident{on("n2", stops)}},
		"blame":     {&observer{statuses: says(status.Degraded, status.SlowNode{Node: "n3"})}, []*incident{on("n2", slowsDisk)}},
		"stability": {&observer{statuses: says(status.Degraded)}, nil},
	}
	for _, c := range everyCheck {
		tt := cases[c.name]
		tt.seen.timeline = &timeline{incidents: tt.incidents}
		if c.check(worldRun{world: worldWith(1), observer: tt.seen}) == nil {
			t.Errorf("the check of %s has passed, want a violation", c.name)
		}
	}
}

func TestCheckerOfNodeExitsIgnoresNodesOutsideCluster(t *testing.T) {
	on := func(node string, e effect, members ...string) *incident {
		i := &incident{span: span{0, time.Minute}, nodes: []string{node}, effect: e, members: make(map[string]bool)}
		for _, name := range members {
			i.members[name] = true
		}
		return i
	}

	for name, tt := range map[string]struct {
		besideStall []*incident
		isWrong     bool
	}{
		"an outsider waits":                {[]*incident{on("n1", lacksPeers)}, false},
		"an outsider exits":                {[]*incident{on("n1", exits, "n1")}, true},
		"a member waits":                   {[]*incident{on("n2", lacksPeers)}, true},
		"it exits while an outsider hangs": {[]*incident{on("n4", stallsDisk), on("n1", exits, "n1", "n2", "n3")}, false},
		"it exits while a peer hangs":      {[]*incident{on("n2", stallsDisk), on("n1", exits, "n1", "n2", "n3")}, true},
	} {
		seen := &observer{timeline: &timeline{incidents: append(tt.besideStall, on("n1", stallsDisk))}}
		if err := (worldRun{world: worldWith(1), observer: seen}).checkExits(); (err != nil) != tt.isWrong {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestSimulationReportsPrimaryThatDropsAllItsHealthyFollowers(t *testing.T) {
	lastTwo := loneReplica{stays: "n1", dropped: []string{"n2"}, learners: []string{"n3"}}
	takeover := lastTwo
	takeover.peers, takeover.replacesPrimary, takeover.awaitsSecond = 5, true, true
	allThree := loneReplica{stays: "n1", dropped: []string{"n2", "n3"}}
	for _, tt := range []struct {
		change       loneReplica
		down, cutOff string // down may list several nodes
		isWrong      bool
	}{
		{lastTwo, "n2", "", false},
		{lastTwo, "n3", "n1", false},
		{lastTwo, "n3", "", true},
		{lastTwo, "n3", "n4", true},
		{lastTwo, "n4", "n1", true},
		{lastTwo, "n1 n3", "", true},
		{takeover, "n1 n3", "", false},
		{takeover, "n3 n4 n5", "", false},
		{takeover, "n1", "", true},
		{takeover, "n3", "", true},
		{allThree, "n3", "n1", true},
	} {
		outages := []*incident{{nodes: strings.Fields(tt.down), effect: stops}, {nodes: []string{tt.cutOff}, effect: stops, isolates: true}}
		v := &invariants{lone: []loneReplica{tt.change}, timeline: &timeline{incidents: outages}}
		if err := v.checkMinority(); (err != nil) != tt.isWrong {
			t.Errorf("%+v while %s is down, and %q cut off: got %v, want a violation: %v", tt.change, tt.down, tt.cutOff, err, tt.isWrong)
		}
	}
}

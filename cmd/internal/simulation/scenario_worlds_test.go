package simulation

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/tests/harness"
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

// Few seeds draw this world, and every run of the tests should have it.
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

func TestFullDiskOfAWorldIsNoticed(t *testing.T) {
	runScript(t, idleWorld, func(f *faults, leader string, followers []string) {
		defer f.fillDisk(leader)()
		time.Sleep(5 * time.Second)

		expectWords(t, fmt.Sprint(f.c.status(followers[0]).Reasons), leader, "takes no new values")
		f.c.expectWritable(5*time.Second, followers...)
	})
}

// An outage excuses waits, so none may be recorded that has not happened.
func TestSparedNodesHaveNoOutage(t *testing.T) {
	seen := runScript(t, idleWorld, func(f *faults, _ string, _ []string) {
		for _, name := range f.machines.take(f.machines.names) {
			defer f.machines.release(name)
		}

		r := f.world.random("restarts")
		f.killAll(r)
		f.restartInTurn(r)
	})

	if slices.ContainsFunc(seen.timeline.incidents, (*incident).isOutage) {
		t.Errorf("no node has stopped, but the timeline says:%v", seen.timeline)
	}
}

// runWorld runs a world, and checks it. If there is a script, the faults last until that returns.
func runWorld(t *testing.T, w *world, script func(*faults)) worldRun {
	dir := memoryDir(t)
	result := worldRun{world: w}
	snapshots := new(installedSnapshots)
	defer func() {
		note(t, "the world: %v", w)
		note(t, "Raft has installed %d snapshots", snapshots.Load())
		if result.observer != nil {
			note(t, "its faults:%v", result.timeline)
		}
	}()
	defer reportHang(t.Name(), w)()

	violations := runSeed(t, w.seed, func(c *cluster) {
		if w.shortLogs {
			c.log = slog.New(slog.NewMultiHandler(c.log.Handler(), snapshots))
		}
		c.log = slog.New(slog.NewMultiHandler(c.log.Handler(), differenceAlarm{c.t}))
		m, members := w.build(c, dir)
		load, checkClients := startClients(c, w, members)
		snapshots.Store(0) // those of the first joins prove little
		tl := &timeline{start: time.Now()}
		inside := startInvariants(w, load, m, tl)
		bursts := newLoadBursts(w, load, tl, inside)
		bursts.start()
		programs := newApps(w, load, tl)
		if w.apps {
			programs.start(everyApp...)
		}
		result.observer = &observer{w: load, timeline: tl}
		result.start(w)

		f := startFaults(w, bursts, m)
		h := &churn{c: c, w: load, f: f, names: w.names(), own: make(map[string]string)}
		switch {
		case w.churn:
			h.run(w.length)
		case script != nil:
			script(f)
		default:
			time.Sleep(w.length)
		}

		f.end()
		if w.churn {
			h.bringBack()
			members = c.members(load.main)
			load.use(members) // at the last turn all of them may have been down
		}
		for _, name := range members {
			c.awaitReady(c.node(name))
		}
		c.awaitDone(h.names)

		checkClients(members)
		bursts.counters.check(members[0])
		if err := inside.checkMinority(); err != nil {
			c.t.Errorf("check of minorities: %v", err)
		}
		if err := programs.check(); err != nil {
			c.t.Error(err)
		}
		for key, value := range h.own {
			c.expect(key, value, members...)
		}
		if err := harness.PollEvery(time.Second, 2*sessionTTL, programs.checkNoSessionsStored); err != nil {
			c.t.Errorf("check of expiry: %v", err)
		}
		c.awaitNoIntents(h.names...)
		c.awaitQuiescence(members)
		note(c.t, "the nodes have compared %d pages since their last starts", c.awaitComparison(members))
		note(c.t, "the feature level is %d", c.node(members[0]).Ring().Level)
		if slices.ContainsFunc(c.node(members[0]).Ring().Table, func(row partition.Row) bool { return row.ResetAt > 0 }) {
			c.t.Error("a partition was given up, and nobody has said so")
		}
	})

	for _, violation := range violations {
		t.Error(violation)
	}
	for _, c := range everyCheck {
		if err := c.check(result); err != nil {
			t.Errorf("check of %s: %v", c.name, err)
		}
	}
	return result
}

// startClients starts the workloads of a world. check stops them, and compares the keys with what they were told.
func startClients(c *cluster, w *world, members []string) (load *workload, check func(members []string)) {
	const pause = time.Second
	if w.idle {
		load = newWorkload(c, pause, members...)
		return load, func([]string) { load.halt() }
	}

	load = startWorkload(c, w.seed, pause, members...)
	accounts := startBank(load, w.seed)
	keys := startTree(load, w.seed, 100)
	backups := startBackups(accounts, w.seed, 30*time.Second)
	if w.loadRate > 0 {
		load.startLoad(w.random("load"), w.loadRate)
	}

	return load, func(members []string) {
		load.end()
		keys.check()
		c.awaitOneMap(members)
		load.expectOnce(members...)
		accounts.check(members)
		backups.check(members)
	}
}

// installedSnapshots is a log handler that counts them.
type installedSnapshots struct{ atomic.Int32 }

func (s *installedSnapshots) Enabled(context.Context, slog.Level) bool { return true }
func (s *installedSnapshots) WithAttrs([]slog.Attr) slog.Handler       { return s }
func (s *installedSnapshots) WithGroup(string) slog.Handler            { return s }

func (s *installedSnapshots) Handle(_ context.Context, r slog.Record) error {
	if strings.Contains(r.Message, "Installed remote snapshot") {
		s.Add(1)
	}
	return nil
}

const hangMessage = "hangs; if a goroutine waits for a mutex, simulated time stands still"

// reportHang ends the process with all stacks if a world hangs, unless stop is called first. A long search has no
// other timeout.
func reportHang(test string, w *world) (stop func() bool) {
	return time.AfterFunc(10*time.Minute, func() {
		debug.SetTraceback("all")
		panic(fmt.Sprintf("%s %s: seed %d, %v", test, hangMessage, w.seed, w))
	}).Stop
}

// A fault may draw more or fewer numbers as the cluster behaves, such as one for each open connection.
func TestSeedRepeatsItsFaults(t *testing.T) {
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
	says := func(health status.Health, sick ...status.Sickness) []statusSample {
		return []statusSample{{at: 100 * s, Status: &status.Status{AnsweredBy: "n1", Health: health, Sick: sick}}}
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
		"blame":     {&observer{statuses: says(status.Degraded, status.Sickness{Node: "n3"})}, []*incident{on("n2", slowsDisk)}},
		"stability": {&observer{statuses: says(status.Degraded)}, nil},
	}
	for _, c := range everyCheck {
		tt := cases[c.name]
		tt.seen.timeline = &timeline{incidents: tt.incidents}
		if c.check(worldRun{worldWith(1), tt.seen}) == nil {
			t.Errorf("the check of %s has passed, want a violation", c.name)
		}
	}
}

func TestCheckOfExitsCountsOnlyMembers(t *testing.T) {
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
		if err := (worldRun{worldWith(1), seen}).checkExits(); (err != nil) != tt.isWrong {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestCheckOfMinoritiesProtectsAWellMajority(t *testing.T) {
	lastTwo := loneReplica{stays: "n1", dropped: []string{"n2"}, learners: []string{"n3"}}
	allThree := loneReplica{stays: "n1", dropped: []string{"n2", "n3"}}
	for _, tt := range []struct {
		change  loneReplica
		down    string
		isWrong bool
	}{
		{lastTwo, "n1", true},
		{lastTwo, "n2", false},
		{lastTwo, "n3", false},
		{lastTwo, "n4", true},
		{allThree, "n3", true},
	} {
		outage := &incident{nodes: []string{tt.down}, effect: stops}
		v := &invariants{lone: []loneReplica{tt.change}, timeline: &timeline{incidents: []*incident{outage}}}
		if err := v.checkMinority(); (err != nil) != tt.isWrong {
			t.Errorf("%+v while %s is down: got %v", tt.change, tt.down, err)
		}
	}
}

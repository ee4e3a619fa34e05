package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"pipelinedht/tests/bench/app"
	"pipelinedht/tests/harness"
)

// The offered load of the recovery benchmark, in multiples of the capacity.
const (
	baseLoad  = 0.4
	spikeLoad = 2
)

// recoveredShare is the share of the offered calls that must succeed for a second to count as recovered.
const recoveredShare = 0.9

// The nodes and the application get separate cores, so that an overloaded application does not slow the nodes down.
const (
	nodesCore = "0"
	appCore   = "1"
)

// trigger is a disturbance from which an application must recover.
type trigger struct {
	name                  string
	before, during, after int     // seconds; with before == 0, the application is not warmed up
	load                  float64 // the offered load during the disturbance

	// fault starts when the seconds before have passed, and may be nil. busiest is the node that the application
	// uses most.
	fault func(b *bench, nodes []*harness.Node, busiest *harness.Node)
}

const stallSeconds = 2

var triggers = []trigger{
	{name: "cold start", after: 6},
	{name: "stall", before: 2, during: stallSeconds, after: 6, load: baseLoad, fault: stallAll},
	{name: "spike", before: 2, during: 3, after: 6, load: spikeLoad},
	{name: "shutdown", before: 2, after: 7, fault: func(b *bench, _ []*harness.Node, n *harness.Node) { b.must(n.Stop()) }},
	{name: "crash", before: 2, after: 10, fault: func(_ *bench, _ []*harness.Node, n *harness.Node) { n.Kill() }},
}

func stallAll(b *bench, nodes []*harness.Node, _ *harness.Node) {
	for _, n := range nodes {
		b.must(n.Freeze())
	}
	time.Sleep(stallSeconds * time.Second)
	for _, n := range nodes {
		b.must(n.Thaw())
	}
}

// recoveryTrial is one application's run through one trigger.
type recoveryTrial struct {
	title   string
	load    app.Load
	trigger trigger
}

// measureRecovery measures how soon each client's goodput returns after each trigger.
func measureRecovery(b *bench) {
	for _, name := range []string{ourStore, releaseStore} {
		trials := b.recoveryTrials(name)
		if len(trials) > 0 && (name == ourStore || slices.Contains(b.beside, name)) {
			b.scope(name, func(b *bench) { b.runRecoveryTrials(name, trials) })
		}
	}
}

// recoveryTrials returns the trials that -rows selects.
func (b *bench) recoveryTrials(storeName string) (trials []recoveryTrial) {
	add := func(load app.Load, deadlines ...time.Duration) {
		for _, deadline := range deadlines {
			load.Deadline = deadline
			for _, t := range triggers {
				title := fmt.Sprintf("%s from %s, %v, %s, %s", load.Op, cmp.Or(load.Language, "Go"), deadline, t.name, storeName)
				if b.isSelected(title) {
					trials = append(trials, recoveryTrial{title, load, t})
				}
			}
		}
	}

	for _, language := range []string{"", inNode, inNodeMerging, inNodeFetch, inPython, inPythonThreads} {
		for _, load := range inLanguage(language, b.appLoads(64, app.Get, app.Put)) {
			add(load, time.Second, time.Second/4)
		}
	}

	// More callers would only add conflicts, and so understate the capacity.
	overlapping := b.appLoad(app.PutMany, 4)
	overlapping.Keys = min(b.keys, 500)
	add(overlapping, time.Second, 10*time.Second)
	return trials
}

func (b *bench) runRecoveryTrials(storeName string, trials []recoveryTrial) {
	b.core = nodesCore
	s := b.startStore(storeName, tlsLink)
	b.core = appCore

	capacities := map[app.Load]float64{}
	var summary []string
	for _, trial := range trials {
		closedLoop := trial.load
		closedLoop.Deadline = time.Minute // costs the client as much as a short deadline, but fails no call
		if capacities[closedLoop] == 0 {
			capacities[closedLoop] = b.closedLoopRate(s, closedLoop)
		}

		b.scope(trial.trigger.name, func(b *bench) {
			result := b.runRecoveryTrial(s, trial, capacities[closedLoop])
			summary = append(summary, fmt.Sprintf("%-60s%s", trial.title, result))
		})
	}
	b.printf("\nSeconds until goodput stays at %.0f%%\n%s\n", 100*recoveredShare, strings.Join(summary, "\n"))
}

// runRecoveryTrial prints the trial's goodput second by second, and returns its result for the summary.
func (b *bench) runRecoveryTrial(s *store, trial recoveryTrial, capacity float64) string {
	t := trial.trigger
	application := b.startAppFor(trial.load, s.Cluster)
	schedule := app.Schedule{Load: trial.load, Attempts: 1}
	if t.before > 0 {
		schedule.Rates = slices.Concat(steadyRates(baseLoad*capacity/4, 1), steadyRates(baseLoad*capacity/2, 1))
		b.callApp(application, "App.Offer", schedule, new([]int64))
	}

	schedule.Rates = slices.Concat(
		steadyRates(baseLoad*capacity, t.before), steadyRates(t.load*capacity, t.during), steadyRates(baseLoad*capacity, t.after))
	schedule.Load.Profile = b.profile
	var goodput []int64
	offer := application.Go("App.Offer", schedule, &goodput, nil)
	if t.fault != nil {
		t.fault(b, s.nodes, b.busiestDuring(time.Duration(t.before)*time.Second, s.nodes))
	}
	b.awaitCall(offer)

	b.printf("\n%s: the capacity is %.0f calls/s\n", trial.title, capacity)
	b.printGoodput(schedule.Rates, goodput)
	b.restartStopped(s)

	end := t.before + t.during
	seconds := secondsToRecover(schedule.Rates[end:], goodput[end:])
	if seconds == t.after {
		return fmt.Sprint("over ", seconds-1)
	}
	return fmt.Sprint(seconds)
}

// secondsToRecover returns the number of seconds up to and including the last one with too little goodput.
func secondsToRecover(offered []int, goodput []int64) int {
	for second, rate := range slices.Backward(offered) {
		if float64(goodput[second]) < recoveredShare*float64(rate) {
			return second + 1
		}
	}
	return 0
}

// busiestDuring waits for the duration, and returns the node that used the most CPU meanwhile.
func (b *bench) busiestDuring(duration time.Duration, nodes []*harness.Node) *harness.Node {
	used := map[*harness.Node]time.Duration{}
	for _, n := range nodes {
		used[n] = -b.cpuTime(servers(n))
	}
	time.Sleep(duration)
	for _, n := range nodes {
		used[n] += b.cpuTime(servers(n))
	}
	return slices.MaxFunc(nodes, func(x, y *harness.Node) int { return cmp.Compare(used[x], used[y]) })
}

// restartStopped makes the cluster whole again for the next trial.
func (b *bench) restartStopped(s *store) {
	for _, n := range s.nodes {
		if !n.Running() {
			n.Restart()
		}
	}
	harness.AwaitSettled(b, s.nodes)
	s.servers = servers(s.nodes...)
}

package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// faults injects random faults until end is called. Up to maxConcurrentFaults transient faults run at a time.
type faults struct {
	c        *cluster
	world    *world
	workload *workload
	bursts   *loadBursts
	machines *machines // the nodes with disks
	timeline *timeline
	stop     chan struct{}
	wg       sync.WaitGroup
	// active is a semaphore with one token per fault in progress. It is a channel because simulated time does not
	// advance while a goroutine waits for a mutex.
	active chan struct{}
}

const maxConcurrentFaults = 2

// fault is a kind of fault. inject returns when the fault is over.
type fault struct {
	name                    string
	calmChance, stormChance float64           // probability of being enabled, without and with world.storm
	share                   int               // relative frequency among the enabled faults; 0 for a permanent fault
	needs                   func(*world) bool // precondition; may be nil
	inject                  func(*faults, *rand.Rand)
}

// permanent is the fault.share of a fault that is injected once and lasts until the end. It does not block other
// faults.
const permanent = 0

var everyFault = []fault{
	{"connections cut", 0.1, 0.4, 4, nil, (*faults).cut},
	{"pairs split", 0.15, 0.6, 5, nil, (*faults).split},
	{"leaders isolated", 0.15, 0.4, 2, nil, (*faults).isolateLeader},
	{"members cut off", 0.4, 0.8, 8, nil, (*faults).cutOff},
	{"members firewalled", 0.1, 0.2, 2, nil, (*faults).firewall},
	{"links slow", 0.1, 0.5, 4, nil, (*faults).slowLink},
	{"messages overtaken", 0.2, 0.4, 4, nil, (*faults).holdConnections},
	{"late delivery", 0.7, 0.6, 6, hasApps, (*faults).holdApps},
	{"all starved", 0.1, 0.2, 1, nil, (*faults).starve},
	{"nodes stopped", 0.2, 0.3, 2, hasDisks, (*faults).stopOne},
	{"rolling restarts", 0.15, 0.2, 2, hasDisks, (*faults).rollingRestart},
	{"nodes killed", 0.4, 0.8, 6, hasDisks, (*faults).killOne},
	{"transfers interrupted", 0.4, 0.45, 14, hasLongTransfers, (*faults).interruptTransfer},
	{"moves interrupted", 0, 0, 14, hasChurn, (*faults).interruptMove},
	{"leaders killed", 0.2, 0.5, 2, hasDisks, (*faults).killLeader},
	{"zones stopped", 0.1, 0.4, 2, hasZones, (*faults).stopZone},
	{"all killed", 0.2, 0.6, 2, hasDisks, (*faults).killAll},
	{"memory lost", 0.7, 0.7, 3, isInMemory, (*faults).loseMemory},
	{"indexes dropped", 0.1, 0.2, 2, hasDisks, (*faults).dropIndex},
	{"files damaged", 0.5, 0, 18, toleratesDiskLoss, (*faults).corruptRandomFile},
	{"disks rolled back", 0.4, 0.4, 8, canRollBack, (*faults).rollBackDisk},
	{"reads failing", 0.2, 0.08, 3, hasDisks, (*faults).failReads},
	{"disks full", 0.15, 0.25, 2, hasDisks, (*faults).fillSomeDisk},
	{"disks stalled", 0.25, 0.3, 2, hasDisks, (*faults).stallSomeDisks},
	{"disks slow at times", 0.1, 0.5, 3, hasDisks, (*faults).slowDisksTemporarily},
	{"disks slow for good", 0.5, 0.2, permanent, hasDisks, (*faults).slowDisksPermanently},
	{"a clock ahead at boot", 0.4, 0.4, permanent, hasWrongClocksAndDisks, (*faults).bootWithClockAhead},
}

func startFaults(w *world, s *loadBursts, m *machines) *faults {
	f := &faults{
		c: m.c, world: w, workload: s.load, bursts: s, machines: m, timeline: s.timeline,
		stop: make(chan struct{}), active: make(chan struct{}, maxConcurrentFaults),
	}

	var weighted []fault
	for _, kind := range w.faults {
		weighted = append(weighted, slices.Repeat([]fault{kind}, kind.share)...)
		if kind.share == permanent {
			f.spawn(func() { kind.inject(f, w.random("course of "+kind.name)) })
		}
	}
	if w.upgrades {
		f.spawn(func() { f.upgrade(w.random("course of the upgrade")) })
	}
	for i := range w.concurrentFaults {
		f.spawn(func() { f.run(weighted, w.random(fmt.Sprint("faults ", i))) })
	}
	return f
}

// spawn runs task in a goroutine. faults.end waits for it to return.
func (f *faults) spawn(task func()) {
	f.wg.Add(1)
	f.c.tasks.Go(func() {
		defer f.wg.Done()
		task()
	})
}

// run injects faults in sequence. Each fault gets its own random source, so a seed produces the same faults and
// intervals however the cluster behaves.
func (f *faults) run(weighted []fault, r *rand.Rand) {
	f.wait(f.world.calm)
	for len(weighted) > 0 && f.sleep(r, 100*time.Millisecond, f.world.longestPause) {
		f.inject(oneOf(r, weighted...), fork(r))
	}
}

func (f *faults) inject(kind fault, r *rand.Rand) {
	f.active <- struct{}{}
	defer func() { <-f.active }()
	f.bursts.launch(fork(r))
	kind.inject(f, r)
}

// member returns the name of a random node, excluding nodes that run outside the cluster.
func (f *faults) member(r *rand.Rand) string { return f.members(r)[0] }

// members returns the node names in random order, excluding nodes that run outside the cluster.
func (f *faults) members(r *rand.Rand) []string {
	return slices.DeleteFunc(shuffled(r, f.world.names()), f.workload.isOutside)
}

// pair returns two random members. While the cluster has a single member, the other node is one that may join.
func (f *faults) pair(r *rand.Rand) (a, b string) {
	members := f.members(r)
	if len(members) < 2 {
		return "n1", oneOf(r, f.world.names()[1:]...)
	}
	return members[0], members[1]
}

// leader returns the name of Raft's leader; "" if there is none.
func (f *faults) leader() string {
	for _, name := range f.c.members(f.workload.main) {
		if f.c.isLeader(name) {
			return name
		}
	}
	return ""
}

// oneOrTwo returns one or two of the nodes that have disks.
func (f *faults) oneOrTwo(r *rand.Rand) []string {
	return shuffled(r, f.machines.names)[:oneOf(r, 1, 1, 2)]
}

// pause waits for the transient faults in progress to end, and blocks new faults until over is called.
func (f *faults) pause() (over func()) {
	for range maxConcurrentFaults {
		f.active <- struct{}{}
	}
	return func() {
		for range maxConcurrentFaults {
			<-f.active
		}
	}
}

// sleepFaultDuration sleeps for the random duration of one fault, which is usually longer than a failover.
func (f *faults) sleepFaultDuration(r *rand.Rand) {
	shortest := oneOf(r, 100*time.Millisecond, 1500*time.Millisecond)
	f.sleep(r, shortest, f.world.longestFault)
}

// sleep waits for a random duration in [from, to). It returns false if fault injection stops first.
func (f *faults) sleep(r *rand.Rand, from, to time.Duration) bool {
	return f.wait(between(r, from, to))
}

// wait waits for d. It returns false if fault injection stops first.
func (f *faults) wait(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-f.stop:
		return false
	case <-f.c.ctx.Done():
		return false
	}
}

// end stops fault injection, and waits until the network is restored and every node is running.
func (f *faults) end() {
	close(f.stop)
	f.wg.Wait()
}

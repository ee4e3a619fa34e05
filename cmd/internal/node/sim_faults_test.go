package node

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// faults injects the faults of a world at random until end is called, up to maxConcurrentFaults at a time.
type faults struct {
	c        *cluster
	world    *world
	workload *workload
	machines *machines // the nodes with disks
	timeline *timeline // each fault records there what it does
	stop     chan struct{}
	wg       sync.WaitGroup
	// active has a token for each present fault. It is not a mutex, because simulated time stands still
	// while a goroutine waits for one.
	active chan struct{}
}

const maxConcurrentFaults = 2

// fault is a kind of fault. inject returns when the fault is over.
type fault struct {
	name   string
	chance float64           // that a world has this kind
	share  int               // among the faults of a world, or forGood
	needs  func(*world) bool // nil: any world will do
	inject func(*faults, *rand.Rand)
}

// forGood is the share of a fault that comes once, stays until the end, and keeps no other fault away.
const forGood = 0

var everyFault = []fault{
	{"connections cut", 0.1, 12, nil, (*faults).cut},
	{"pairs split", 0.1, 6, nil, (*faults).split},
	{"leaders isolated", 0.1, 2, nil, (*faults).isolateLeader},
	{"members cut off", 0.1, 2, nil, (*faults).cutOff},
	{"members firewalled", 0.1, 2, nil, (*faults).firewall},
	{"links slow", 0.1, 3, nil, (*faults).slowLink},
	{"late delivery", 0.7, 6, hasApps, (*faults).holdApps},
	{"all starved", 0.1, 1, nil, (*faults).starve},
	{"nodes stopped", 0.15, 3, hasDisks, (*faults).stopOne},
	{"nodes killed", 0.15, 4, hasDisks, (*faults).killOne},
	{"leaders killed", 0.15, 2, hasDisks, (*faults).killLeader},
	{"zones stopped", 0.1, 2, hasZones, (*faults).stopZone},
	{"all killed", 0.1, 1, hasDisks, (*faults).killAll},
	{"memory lost", 0.7, 3, isInMemory, (*faults).loseMemory},
	{"indexes dropped", 0.1, 2, hasDisks, (*faults).dropIndex},
	{"files damaged", 0.2, 6, hasFixedDisks, (*faults).damageSomeFile},
	{"disks stalled", 0.2, 2, hasDisks, (*faults).stallSomeDisks},
	{"disks slow at times", 0.1, 2, hasDisks, (*faults).slowDisksForAWhile},
	{"disks slow for good", 0.5, forGood, hasDisks, (*faults).slowDisksForGood},
}

func startFaults(w *world, load *workload, m *machines) *faults {
	f := &faults{
		c: m.c, world: w, workload: load, machines: m, timeline: &timeline{start: time.Now()},
		stop: make(chan struct{}), active: make(chan struct{}, maxConcurrentFaults),
	}

	var lots []fault
	for _, kind := range w.faults {
		lots = append(lots, slices.Repeat([]fault{kind}, kind.share)...)
		if kind.share == forGood {
			f.spawn(func() { kind.inject(f, w.random("course of "+kind.name)) })
		}
	}
	for i := range w.concurrentFaults {
		f.spawn(func() { f.run(lots, w.random(fmt.Sprint("faults ", i))) })
	}
	return f
}

// spawn runs a task that end waits for.
func (f *faults) spawn(task func()) {
	f.wg.Add(1)
	f.c.tasks.Go(func() {
		defer f.wg.Done()
		task()
	})
}

// run injects one fault after the other.
func (f *faults) run(lots []fault, r *rand.Rand) {
	f.wait(f.world.calm)
	for len(lots) > 0 && f.sleep(r, time.Second, 2*f.world.longestFault) {
		f.inject(oneOf(r, lots...), r)
	}
}

func (f *faults) inject(kind fault, r *rand.Rand) {
	f.active <- struct{}{}
	defer func() { <-f.active }()
	kind.inject(f, r)
}

// member returns the name of a member, or of any node if no member runs.
func (f *faults) member(r *rand.Rand) string {
	if members := f.c.members(f.workload.main); len(members) > 0 {
		return oneOf(r, members...)
	}
	return oneOf(r, f.world.names()...)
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

// some returns one or two of the nodes that have disks.
func (f *faults) some(r *rand.Rand) (names []string) {
	for _, i := range r.Perm(len(f.machines.names))[:1+r.IntN(2)] {
		names = append(names, f.machines.names[i])
	}
	return names
}

// pause waits until there is no fault, and keeps new ones from happening until over is called.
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

// last waits for as long as a fault lasts in this world.
func (f *faults) last(r *rand.Rand) { f.sleep(r, 100*time.Millisecond, f.world.longestFault) }

// sleep waits between from and to, and reports whether to go on.
func (f *faults) sleep(r *rand.Rand, from, to time.Duration) bool {
	return f.wait(between(r, from, to))
}

// wait waits for d or until the faults end, and reports whether to go on.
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

// end ends the faults. When it returns, the network is whole and every node runs.
func (f *faults) end() {
	close(f.stop)
	f.wg.Wait()
}

package node

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"pipelinedht/partition"
)

// faults injects random faults into one cluster until end is called, up to maxConcurrentFaults at a time.
type faults struct {
	c        *cluster
	main     partition.ClusterID
	machines *machines // the nodes with disks
	stop     chan struct{}
	wg       sync.WaitGroup
	// active has a token for each present fault. It is not a mutex, because simulated time stands still
	// while a goroutine waits for one.
	active chan struct{}

	mu     sync.Mutex
	counts map[string]int // keyed by fault.name
}

const maxConcurrentFaults = 2

// fault is a kind of fault. inject returns when the fault is over, and reports whether there was one.
type fault struct {
	name   string
	share  int // of all faults
	inject func(*faults, *rand.Rand) bool
}

var everyFault = []fault{
	{"connections cut", 12, (*faults).cut},
	{"pairs split", 6, (*faults).split},
	{"leaders isolated", 2, (*faults).isolateLeader},
	{"members cut off", 2, (*faults).cutOff},
	{"links slow", 3, (*faults).slowLink},
	{"nodes stopped", 3, (*faults).stopOne},
	{"nodes killed", 4, (*faults).killOne},
	{"zones stopped", 2, (*faults).stopZone},
	{"all killed", 1, (*faults).killAll},
	{"indexes dropped", 2, (*faults).dropIndex},
}

func startFaults(c *cluster, seed uint64, main partition.ClusterID, m *machines) *faults {
	f := &faults{
		c:        c,
		main:     main,
		machines: m,
		stop:     make(chan struct{}),
		active:   make(chan struct{}, maxConcurrentFaults),
		counts:   make(map[string]int),
	}
	for i := range uint64(maxConcurrentFaults) {
		f.wg.Add(1)
		c.tasks.Go(func() {
			defer f.wg.Done()
			f.run(rand.New(rand.NewPCG(seed, 200+i)))
		})
	}
	return f
}

func (f *faults) String() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(f.counts)) {
		counts = append(counts, fmt.Sprintf("%s: %d", name, f.counts[name]))
	}
	return strings.Join(counts, ", ")
}

func (f *faults) run(r *rand.Rand) {
	shares := 0
	for _, kind := range everyFault {
		shares += kind.share
	}
	for f.sleep(r, time.Second, 30*time.Second) {
		n := r.IntN(shares)
		for _, kind := range everyFault {
			if n -= kind.share; n < 0 {
				f.inject(kind, r)
				break
			}
		}
	}
}

func (f *faults) inject(kind fault, r *rand.Rand) {
	f.active <- struct{}{}
	defer func() { <-f.active }()
	if kind.inject(f, r) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.counts[kind.name]++
	}
}

// member returns the address of a member; "" if none runs.
func (f *faults) member(r *rand.Rand) string {
	members := f.c.members(f.main)
	if len(members) == 0 {
		return ""
	}
	return members[r.IntN(len(members))] + ":1"
}

// cut breaks one connection in five.
func (f *faults) cut(r *rand.Rand) bool {
	return f.c.net.cut(func(string, string) bool { return r.IntN(5) == 0 }) > 0
}

// separate cuts the network between two nodes, or, with b "", between a and all others. It picks one of
// these: connections break; what is sent arrives later; or that in one direction only.
func (f *faults) separate(r *rand.Rand, a, b string) (heal func()) {
	switch r.IntN(4) {
	case 0:
		return f.c.net.partition(a, b)
	case 1:
		return f.c.net.hold(a, b)
	case 2:
		return f.c.net.hold(b, a)
	}
	return f.c.net.stall(a, b)
}

// split keeps two members apart for some seconds.
func (f *faults) split(r *rand.Rand) bool {
	a, b := f.member(r), f.member(r)
	if a == b {
		return false
	}
	defer f.separate(r, a, b)()
	f.sleep(r, 100*time.Millisecond, 10*time.Second)
	return true
}

// cutOff cuts a member off from all others.
func (f *faults) cutOff(r *rand.Rand) bool {
	a := f.member(r)
	if a == "" {
		return false
	}
	defer f.separate(r, a, "")()
	f.sleep(r, 100*time.Millisecond, 10*time.Second)
	return true
}

// isolateLeader cuts the leader off from all others, for long enough that another one is elected.
func (f *faults) isolateLeader(r *rand.Rand) bool {
	for _, name := range f.c.members(f.main) {
		if f.c.isLeader(name) {
			defer f.separate(r, name+":1", "")()
			f.sleep(r, 2*time.Second, 10*time.Second)
			return true
		}
	}
	return false
}

// slowLink delays what one member sends another one.
func (f *faults) slowLink(r *rand.Rand) bool {
	a, b := f.member(r), f.member(r)
	if a == b {
		return false
	}
	defer f.c.net.delay(a, b, time.Duration(1+r.IntN(500))*time.Millisecond)()
	f.sleep(r, time.Second, 20*time.Second)
	return true
}

// stopOne stops one node or two as SIGTERM does.
func (f *faults) stopOne(r *rand.Rand) bool { return f.restart(r, f.some(r), f.machines.stop) }

// killOne kills one node or two.
func (f *faults) killOne(r *rand.Rand) bool {
	return f.restart(r, f.some(r), f.machines.killOrPowerOff(r))
}

// stopZone ends all nodes of a zone at once. Those without a disk would lose their data, so they are cut off
// from all others instead, until the zone is back.
func (f *faults) stopZone(r *rand.Rand) bool {
	var victims []string
	for _, name := range f.c.zones[r.IntN(len(f.c.zones))] {
		if slices.Contains(f.machines.names, name) {
			victims = append(victims, name)
		} else {
			defer f.c.net.partition(name+":1", "")()
		}
	}
	return f.restart(r, victims, f.machines.killOrPowerOff(r))
}

// killAll kills all nodes that have disks.
func (f *faults) killAll(r *rand.Rand) bool {
	return f.restart(r, slices.Clone(f.machines.names), f.machines.killOrPowerOff(r))
}

// dropIndex makes one node or two build their key indexes again.
func (f *faults) dropIndex(r *rand.Rand) bool {
	running := f.machines.take(f.some(r))
	for _, name := range running {
		if err := f.c.node(name).store.DropIndex(f.c.ctx); err != nil {
			f.c.t.Errorf("drop the index of %s: %v", name, err)
		}
		f.machines.release(name)
	}
	return len(running) > 0
}

// some returns one or two of the nodes that have disks.
func (f *faults) some(r *rand.Rand) (names []string) {
	for _, i := range r.Perm(len(f.machines.names))[:1+r.IntN(2)] {
		names = append(names, f.machines.names[i])
	}
	return names
}

// restart ends nodes that have disks, and starts them again in any order.
func (f *faults) restart(r *rand.Rand, victims []string, end func(names []string) (start func(name string))) bool {
	start := end(victims)
	r.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
	for _, name := range victims {
		f.sleep(r, 100*time.Millisecond, 15*time.Second)
		start(name)
	}
	return true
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

// sleep waits between from and to, and reports whether to go on.
func (f *faults) sleep(r *rand.Rand, from, to time.Duration) bool {
	select {
	case <-time.After(from + time.Duration(r.Int64N(int64(to-from)))):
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

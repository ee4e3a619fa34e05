package node

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// world is what a seed draws: machines, their network, the load, and the kinds of fault. It is an ordinary cloud with a
// few traits switched on, so that rare pairs of them meet (swarm testing; Groce et al., 2012).
type world struct {
	seed   uint64
	traits []string
	length time.Duration // of the time with faults

	nodes, onDisk int // the first onDisk nodes have disks
	zones         bool
	bursts        bool // each disk is at burstFsync for burstLength, about every burstInterval
	coldReads     bool // the caches are small, and reads take the time of a cloud disk
	wrongClocks   bool

	jitter          time.Duration // on each way
	farZone         time.Duration // the round trip to the zone of n3
	retransmissions float64       // the share of the packets of that zone that are lost once

	idle     bool // there are no clients, apart from the observer's rare calls
	loadRate int  // of further PUTs, in bytes a second
	churn    bool // nodes join and leave

	apps         bool          // programs use the Go client
	appRoundTrip time.Duration // between them and each node
	sessions     bool          // one of them lets thousands of keys expire at once
	restores     bool          // one of them restores keys, over connections that deliver late
	hotKey       bool          // one of them queues transactions at one key, for a while

	faults           []fault
	concurrentFaults int
	longestFault     time.Duration
	calm             time.Duration // before the first fault that passes, so that one which stays is seen alone
}

// An ordinary cloud.
const (
	cloudFsync     = 2 * time.Millisecond
	cloudRoundTrip = time.Millisecond
	cloudWindow    = 4 << 20

	burstFsync    = 80 * time.Millisecond
	burstLength   = 6 * time.Second
	burstInterval = 2 * time.Minute

	retransmissionTimeout = 200 * time.Millisecond // Linux's least
)

// trait is one way in which a world differs from three nodes in an ordinary cloud.
type trait struct {
	name   string
	chance float64
	needs  func(*world) bool // of the traits before it; nil: nothing
	apply  func(*world)
}

var everyTrait = []trait{
	{"five nodes", 0.4, nil, func(w *world) { w.nodes, w.onDisk = 5, 5 }},
	{"in memory", 0.08, nil, func(w *world) { w.onDisk = 0 }},
	{"zones", 0.5, nil, func(w *world) { w.zones = true }},
	{"churn", 0.08, hasDisks, (*world).addChurn},
	{"long churn", 0.2, hasChurn, func(w *world) { w.length = 2 * pauseLength }},
	{"bursts", 0.25, hasDisks, func(w *world) { w.bursts = true }},
	{"wrong clocks", 0.3, nil, func(w *world) { w.wrongClocks = true }},
	{"jitter", 0.2, nil, func(w *world) { w.jitter = 5 * time.Millisecond }},
	{"a far zone", 0.25, hasZones, func(w *world) { w.farZone = 50 * time.Millisecond }},
	{"retransmissions", 0.25, hasZones, func(w *world) { w.retransmissions = 0.005 }},
	{"idle", 0.15, hasPlainLoad, func(w *world) { w.idle = true }},
	{"heavy load", 0.2, hasPlainLoad, func(w *world) { w.loadRate, w.length = 5e6, 80*time.Second }},
	{"applications", 0.6, hasPlainLoad, func(w *world) { w.apps = true }},
	{"far applications", 0.2, hasApps, func(w *world) { w.appRoundTrip = 400 * time.Millisecond }},
	{"restores", 0.4, hasApps, func(w *world) { w.restores = true }},
	{"a hot key", 0.2, hasApps, func(w *world) { w.hotKey, w.jitter = true, 15*time.Millisecond }},
	{"sessions", 0.25, hasApps, func(w *world) { w.sessions = true }},
	{"cold reads", 0.7, hasSessionsAloneOnDisks, func(w *world) { w.coldReads = true }},
	{"late faults", 0.4, nil, func(w *world) { w.calm, w.length = time.Minute, w.length+30*time.Second }},
	{"long faults", 0.6, nil, func(w *world) { w.longestFault = time.Minute }},
	{"overlapping faults", 0.4, nil, func(w *world) { w.concurrentFaults = maxConcurrentFaults }},
}

func hasDisks(w *world) bool     { return w.onDisk > 0 }
func isInMemory(w *world) bool   { return w.onDisk == 0 }
func hasZones(w *world) bool     { return w.zones }
func hasApps(w *world) bool      { return w.apps }
func hasChurn(w *world) bool     { return w.churn }
func hasPlainLoad(w *world) bool { return !w.churn && !w.idle }

// hasSessionsAloneOnDisks excludes a heavy load, for which the memtables of a small cache are too small.
func hasSessionsAloneOnDisks(w *world) bool { return w.sessions && hasDisks(w) && w.loadRate == 0 }

// addChurn lets seven nodes join and leave, some of them in memory, under every fault that passes.
func (w *world) addChurn() {
	w.churn = true
	w.nodes, w.onDisk = 7, 4
	w.zones = true
}

// drawWorld returns the world of a seed.
func drawWorld(seed uint64) *world {
	dice := &world{seed: seed}
	return newWorld(seed, func(name string, chance float64) bool { return dice.random(name).Float64() < chance })
}

// worldWith returns a world with just these traits and kinds of fault.
func worldWith(seed uint64, names ...string) *world {
	w := newWorld(seed, func(name string, _ float64) bool { return slices.Contains(names, name) })
	for _, name := range names {
		if !strings.Contains(w.String(), name) {
			panic("the world cannot have " + name)
		}
	}
	return w
}

func newWorld(seed uint64, has func(name string, chance float64) bool) *world {
	w := &world{seed: seed, length: 2 * time.Minute, nodes: 3, onDisk: 3, concurrentFaults: 1, longestFault: 15 * time.Second}
	for _, t := range everyTrait {
		if has(t.name, t.chance) && (t.needs == nil || t.needs(w)) {
			w.traits = append(w.traits, t.name)
			t.apply(w)
		}
	}

	for _, f := range everyFault {
		isOn := has(f.name, f.chance)
		if w.churn {
			isOn = f.share != forGood // its turns wait for a cluster that has all its replicas
		}
		if isOn && (f.needs == nil || f.needs(w)) {
			w.faults = append(w.faults, f)
		}
	}
	return w
}

// random returns the seed's numbers for one purpose. So a new trait or fault leaves the other draws of a seed alone.
func (w *world) random(purpose string) *rand.Rand {
	return rand.New(rand.NewPCG(w.seed, xxhash.Sum64String(purpose)))
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func between(r *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(r.Int64N(int64(to-from)))
}

func (w *world) String() string {
	var kinds []string
	for _, f := range w.faults {
		kinds = append(kinds, f.name)
	}
	return fmt.Sprintf("%d nodes; traits: %s; faults: %s",
		w.nodes, cmp.Or(strings.Join(w.traits, ", "), "none"), cmp.Or(strings.Join(kinds, ", "), "none"))
}

func (w *world) names() []string { return numbered("n", w.nodes) }

// usualFsync returns the longest that an fsync takes without a fault.
func (w *world) usualFsync() time.Duration {
	if w.bursts {
		return burstFsync
	}
	return cloudFsync
}

// roundTrip returns the longest round trip without a fault or a retransmission.
func (w *world) roundTrip() time.Duration { return cloudRoundTrip + 2*w.jitter + w.farZone }

// build starts the world's machines, and makes a cluster of the first five.
func (w *world) build(c *cluster, dir string) (m *machines, members []string) {
	names := w.names()
	c.indexStepDelay = 300 * time.Millisecond
	c.net.window = cloudWindow
	c.net.transit = w.transit
	if w.wrongClocks {
		c.drift, c.maxClockOffset = 0.05, 5*time.Minute
	}
	if w.zones {
		c.zones = make([][]string, 3)
		for i, name := range names {
			c.zones[i%3] = append(c.zones[i%3], name)
		}
	}

	m = newMachines(c, dir, names[:w.onDisk]...)
	m.coldReads = w.coldReads
	m.openAll()
	c.startAll(names[w.onDisk:]...)
	for _, name := range m.names {
		device := m.disk(name).device
		device.syncTime.Store(int64(cloudFsync))
		if w.bursts {
			c.tasks.Go(func() { runBursts(c.ctx, device, w.random("bursts of "+name)) })
		}
	}

	members = names[:min(w.nodes, 5)]
	m.gather(members...)
	c.awaitOneMap(members)
	return m, members
}

// transit is network.transit. Each client but the applications is beside its node.
func (w *world) transit(r route, random *rand.Rand) time.Duration {
	took := cloudRoundTrip/2 + between(random, 0, w.jitter+cloudRoundTrip/10)
	if r.between(appAddress, "") {
		return took + w.appRoundTrip/2
	}

	isInThirdZone := func(address string) bool { return address == "n3:1" || address == "n6:1" }
	if r.isClient() || isInThirdZone(r.from) == isInThirdZone(r.to) {
		return took
	}

	if random.Float64() < w.retransmissions {
		took += retransmissionTimeout
	}
	return took + w.farZone/2
}

func runBursts(ctx context.Context, d *device, r *rand.Rand) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(between(r, 2*burstLength, 2*burstInterval-2*burstLength)):
		}

		d.burstTime.Store(int64(burstFsync))
		time.Sleep(burstLength)
		d.burstTime.Store(0)
	}
}

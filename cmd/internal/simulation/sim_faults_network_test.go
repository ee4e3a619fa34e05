package simulation

import (
	"math/rand/v2"
	"slices"
	"time"
)

// cut breaks one connection in five.
func (f *faults) cut(r *rand.Rand) {
	defer f.timeline.begin(incident{what: "connections cut", effect: disturbs})()
	f.c.net.cut(func(string, string) bool { return r.IntN(5) == 0 })
}

// separate partitions a from b, or from all nodes if b is "". At random, it resets the connections, or holds their
// traffic in one or both directions.
func (f *faults) separate(r *rand.Rand, a, b string) (how string, heal func()) {
	switch r.IntN(4) {
	case 0:
		return "by resets", f.c.net.partition(a, b)
	case 1:
		return "outwards", f.c.net.hold(a, b)
	case 2:
		return "inwards", f.c.net.hold(b, a)
	}
	return "silently", f.c.net.stall(a, b)
}

// split partitions two members from each other.
func (f *faults) split(r *rand.Rand) {
	a, b := f.pair(r)
	how, heal := f.separate(r, a+":1", b+":1")
	defer heal()
	defer f.timeline.outage("split "+how, a, b)()
	f.sleepFaultDuration(r)
}

// cutOff cuts a member off from all others.
func (f *faults) cutOff(r *rand.Rand) { f.isolate(r, f.member(r)) }

// isolateLeader cuts the Raft leader off from all other nodes.
func (f *faults) isolateLeader(r *rand.Rand) {
	if leader := f.leader(); leader != "" {
		f.isolate(r, leader)
	}
}

func (f *faults) isolate(r *rand.Rand, name string) {
	how, heal := f.separate(r, name+":1", "")
	defer heal()
	defer f.timeline.begin(incident{what: "cut off " + how, nodes: []string{name}, effect: stops, isolates: true})()
	f.sleepFaultDuration(r)
}

// firewall drops a member's outgoing connections, while incoming ones work.
func (f *faults) firewall(r *rand.Rand) {
	name := f.member(r)
	defer f.c.net.firewall(name + ":1")()
	defer f.timeline.begin(incident{what: "firewalled", nodes: []string{name}, effect: stops, isolates: true, staysUp: true})()
	f.sleepFaultDuration(r)
}

// holdConnections holds traffic from one member to another on some or all open connections, while new connections work.
// Sometimes the sender restarts meanwhile.
func (f *faults) holdConnections(r *rand.Rand) {
	a, b := f.pair(r)
	oneIn, picks := oneOf(r, 1, 2), fork(r)

	heal := f.c.net.holdOpen(a+":1", b+":1", func() bool { return picks.IntN(oneIn) == 0 })
	if heal == nil {
		return // nothing is held, and a recorded outage would weaken checkWaits
	}

	defer heal()
	defer f.timeline.outage("held on their open connections", a, b)()
	f.sleepFaultDuration(r)

	if r.IntN(3) == 0 && slices.Contains(f.machines.names, a) {
		f.restart(r, "killed", []string{a}, f.machines.kill)
		f.sleepFaultDuration(r)
	}
}

// slowLink delays traffic from one member to another.
func (f *faults) slowLink(r *rand.Rand) {
	a, b := f.pair(r)
	delay := between(r, time.Millisecond, 500*time.Millisecond)
	defer f.c.net.delay(a+":1", b+":1", delay)()
	defer f.timeline.begin(incident{what: "link slow", nodes: []string{a, b}, effect: disturbs, delay: delay})()
	f.sleepFaultDuration(r)
}

// starve delays every message by up to two seconds, to simulate CPU starvation on all nodes.
func (f *faults) starve(r *rand.Rand) {
	defer f.timeline.outage("starved", f.world.names()...)()
	f.c.net.slow(between(r, 300*time.Millisecond, 2*time.Second))
	f.sleepFaultDuration(r)
	f.c.net.slow(0)
}

// holdApps holds the applications' requests to one node, the responses, or both. The traffic is eventually delivered,
// even on connections that were closed meanwhile.
func (f *faults) holdApps(r *rand.Rand) {
	name := f.member(r)
	there, back := route{appAddress, name + ":1"}, route{name + ":1", appAddress}
	for _, way := range oneOf(r, []route{there}, []route{back}, []route{there, back}) {
		defer f.c.net.hold(way.from, way.to)()
	}
	defer f.timeline.begin(incident{what: "held for the applications", nodes: []string{name}, effect: holdsApps})()
	f.sleepFaultDuration(r)
}

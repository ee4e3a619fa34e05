package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// stopOne stops one node or two as SIGTERM does.
func (f *faults) stopOne(r *rand.Rand) { f.restart(r, whatStopped, f.oneOrTwo(r), f.machines.stop) }

// killOne kills one node or two.
func (f *faults) killOne(r *rand.Rand) { f.kill(r, f.oneOrTwo(r)...) }

// killLeader kills Raft's leader, if it has a disk.
func (f *faults) killLeader(r *rand.Rand) {
	if leader := f.leader(); slices.Contains(f.machines.names, leader) {
		f.restart(r, "killed as leader", []string{leader}, f.crash(r))
	}
}

// stopZone kills all nodes of a zone at once. In-memory nodes would lose their data, so they are isolated instead.
func (f *faults) stopZone(r *rand.Rand) {
	var victims []string
	for _, name := range oneOf(r, f.c.zones...) {
		if slices.Contains(f.machines.names, name) {
			victims = append(victims, name)
			continue
		}
		defer f.c.net.partition(name+":1", "")()
		defer f.timeline.begin(incident{what: "cut off with its zone", nodes: []string{name}, effect: stops, isolates: true})()
	}
	f.kill(r, victims...)
}

// killAll kills all nodes that have disks.
func (f *faults) killAll(r *rand.Rand) { f.kill(r, f.machines.names...) }

func hasWrongClocksAndDisks(w *world) bool { return w.wrongClocks && hasDisks(w) }

// bootWithClockAhead kills all nodes, and sets one machine's clock ahead by more than a key's TTL. The key must survive.
func (f *faults) bootWithClockAhead(r *rand.Rand) {
	const key = "/db/outlives-the-outage"
	ttl := f.c.maxClockOffset - time.Minute
	if !f.sleep(r, f.world.calm, f.world.length) {
		return
	}

	via := f.c.client(f.member(r))
	_, putErr := via.Do("PUT", fmt.Sprint(key, "?ttl=", ttl.Seconds()), []byte("v"))
	written := time.Now()
	f.restart(r, "killed, and one clock set ahead", f.machines.names, func(victims []string) func(string) {
		start := f.crash(r)(victims)
		if len(victims) > 0 {
			f.c.setClock(oneOf(r, victims...), 2*f.c.maxClockOffset)
		}
		return start
	})

	for ; putErr == nil && time.Since(written) < ttl/2; time.Sleep(attemptInterval) {
		if resp, err := via.Do("GET", key, nil); err == nil {
			if resp.Body != "v" {
				f.c.t.Errorf("a key with a TTL of %v is gone after %v", ttl, time.Since(written))
			}
			return
		}
	}
}

func (f *faults) kill(r *rand.Rand, victims ...string) {
	f.restart(r, "killed", victims, f.crash(r))
}

// crash returns a function that kills or powers off nodes, and then checks that a crashed Raft leader had persisted its
// vote.
func (f *faults) crash(r *rand.Rand) func(names []string) (start func(name string)) {
	end := f.machines.killOrPowerOff(r)
	return func(names []string) func(string) {
		var checks []func() error
		for _, name := range names {
			checks = append(checks, f.machines.prepareVoteCheck(name))
		}

		start := end(names)
		for _, check := range checks {
			if err := check(); err != nil {
				f.c.t.Errorf("check of votes: %v", err)
			}
		}
		return start
	}
}

// rollingRestart restarts the nodes with disks in random order, waiting for each to become ready before stopping the
// next. A node that has left the cluster never becomes ready.
func (f *faults) rollingRestart(r *rand.Rand) {
	for _, name := range shuffled(r, f.machines.names) {
		victims, over := f.beginOutage(whatRestartedInTurn, name)
		f.machines.stop(victims)(name)
		over()

		for !f.workload.isOutside(name) && f.c.client(name).CheckReady() != nil {
			if !f.wait(attemptInterval) {
				return
			}
		}
		f.bursts.launch(fork(r))
	}
}

// upgrade raises the feature level by a rolling restart, which runs concurrently with the other faults.
func (f *faults) upgrade(r *rand.Rand) {
	if !f.sleep(r, f.world.calm, f.world.calm+f.world.length/4) {
		return
	}
	if f.world.churn { // churn suspends all faults while it clones or destroys a node
		f.active <- struct{}{}
		defer func() { <-f.active }()
	}
	f.rollingRestart(r)
}

// restart takes down the named nodes with the end callback, and restarts them in random order. The nodes must have
// disks.
func (f *faults) restart(r *rand.Rand, what string, names []string, end func(names []string) (start func(name string))) {
	victims, over := f.beginOutage(what, names...)
	defer over()

	start := end(victims)
	for _, name := range shuffled(r, names) { // include skipped nodes, so a seed always has the same delays
		f.sleep(r, 10*time.Millisecond, 2*f.world.longestFault/time.Duration(1+len(names)))
		start(name)
	}
}

// beginOutage records an outage that lasts until over is called. It skips nodes that another fault has reserved.
func (f *faults) beginOutage(what string, names ...string) (victims []string, over func()) {
	victims = slices.DeleteFunc(slices.Clone(names), f.machines.isReserved)
	if len(victims) == 0 {
		return nil, func() {}
	}
	return victims, f.timeline.outage(what, victims...)
}

// loseMemory kills a node of an in-memory cluster, and restarts it empty. It does nothing until the cluster has
// recovered from the previous loss, because a partition or the quorum could be lost permanently.
func (f *faults) loseMemory(r *rand.Rand) {
	isWhole, release := f.reserveAllNodes()
	defer release()
	if !isWhole {
		return
	}

	names := f.world.names()
	victim := oneOf(r, names...)
	defer f.timeline.begin(incident{what: "killed in memory", nodes: []string{victim}, effect: stops, mayLoseData: true})()
	f.c.kill(victim)
	f.sleepFaultDuration(r)
	f.workload.rejoining.Store(victim, true)
	f.c.open(victim, joining(names...))
}

// reserveAllNodes keeps other faults from stopping nodes until release is called. It reports whether all nodes are
// running and fully replicated.
func (f *faults) reserveAllNodes() (isWhole bool, release func()) {
	names := f.world.names()
	taken := f.machines.reserve(names)
	release = func() {
		for _, name := range taken {
			f.machines.release(name)
		}
	}
	return len(taken) == len(names) && !slices.ContainsFunc(names, f.lacksRedundancy), release
}

func (f *faults) lacksRedundancy(name string) bool {
	n := f.c.node(name)
	return n.Ready() != nil || !n.Ring().Settled() || len(n.Membership().Raft.Status().Voters) < f.world.nodes
}

// dropIndex makes one node or two build their key indexes again.
func (f *faults) dropIndex(r *rand.Rand) {
	running := f.machines.reserve(f.oneOrTwo(r))
	defer f.timeline.begin(incident{what: "index dropped", nodes: running, effect: harmless})()
	for _, name := range running {
		if err := f.c.node(name).Store().DropIndex(f.c.ctx); err != nil {
			f.c.t.Errorf("drop the index of %s: %v", name, err)
		}
		f.machines.release(name)
	}
}

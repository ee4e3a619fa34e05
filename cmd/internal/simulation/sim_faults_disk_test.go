package simulation

import (
	"math/rand/v2"
	"sync"
	"time"

	"pipelinedht/cmd/internal/node"
)

// someOrAll returns one, two or all of the nodes that have disks.
func (f *faults) someOrAll(r *rand.Rand) []string {
	if r.IntN(4) == 0 {
		return f.machines.names
	}
	return f.some(r)
}

func (f *faults) slowDisksForGood(r *rand.Rand) {
	f.sleep(r, time.Second, 10*time.Second)
	f.slowSomeDisks(r, func() { f.wait(2 * f.world.length) })
}

func (f *faults) slowDisksForAWhile(r *rand.Rand) { f.slowSomeDisks(r, func() { f.last(r) }) }

// slowSomeDisks makes disks slow, each in its own measure, until meanwhile returns.
func (f *faults) slowSomeDisks(r *rand.Rand, meanwhile func()) {
	for _, name := range f.someOrAll(r) {
		defer f.slowDisk(name, oneOf[time.Duration](r, 50, 70, 70, 120, 120, 300, 500, 700)*time.Millisecond)()
	}
	meanwhile()
}

// slowDisk sets the time of a node's fsyncs until heal is called, unless they are slow already.
func (f *faults) slowDisk(name string, fsync time.Duration) (heal func()) {
	device := f.machines.disk(name).device
	if !device.syncTime.CompareAndSwap(int64(cloudFsync), int64(fsync)) {
		return func() {}
	}

	over := f.timeline.begin(incident{what: "disk slow", nodes: []string{name}, effect: slowsDisk, delay: fsync})
	return func() {
		device.syncTime.Store(int64(cloudFsync))
		over()
	}
}

func (f *faults) fillSomeDisk(r *rand.Rand) {
	defer f.fillDisk(oneOf(r, f.machines.names...))()
	f.last(r)
}

// fillDisk lets another program take nearly all free space of a disk until heal is called, unless it is full already.
func (f *faults) fillDisk(name string) (heal func()) {
	const nearlyNone = 1 << 20
	free := &f.machines.disk(name).freeBytes
	if free.Swap(nearlyNone) == nearlyNone {
		return func() {}
	}

	f.workload.mayLackJournals.Store(true)
	over := f.timeline.begin(incident{what: "disk full", nodes: []string{name}, effect: stops, staysUp: true, spoils: true})
	return func() {
		free.Store(roomyDisk)
		over()
	}
}

// maxStallSpread is there because shared storage does not leave all machines at once, nor return to them.
const maxStallSpread = 2 * time.Second

// stallSomeDisks lets disks hang for up to a minute, or at times only Raft's file on them.
func (f *faults) stallSomeDisks(r *rand.Rand) {
	length := between(r, time.Second, min(4*f.world.longestFault, time.Minute))
	scope := oneOf(r, wholeDisk, wholeDisk, wholeDisk, raftFile)
	spread := oneOf(r, time.Millisecond, maxStallSpread)

	var stalls sync.WaitGroup
	for _, name := range f.machines.take(f.someOrAll(r)) {
		before, after := between(r, 0, spread), between(r, 0, spread)
		stalls.Go(func() {
			time.Sleep(before)
			f.stallDisk(name, scope, length+after)
			f.machines.release(name)
		})
	}
	stalls.Wait()
}

// stallDisk lets a node's fsyncs hang. If the node exits over that, it is started again afterwards.
func (f *faults) stallDisk(name string, scope stallScope, length time.Duration) {
	stall := incident{what: string(scope) + " stalled", nodes: []string{name}, effect: stallsDisk}
	if scope == raftFile {
		stall.effect = stallsRaft
	}
	defer f.timeline.begin(stall)()

	n := f.c.node(name)
	f.noteOutsider(n)
	defer f.noteOutsider(n) // a leaver may be removed meanwhile

	end := time.Now().Add(length)
	time.AfterFunc(length, f.machines.disk(name).stall(scope))

	for time.Now().Before(end) || n.Membership().DiskStall() >= node.ReportStallAfter { // a slow disk ends its write still later
		select {
		case <-time.After(50 * time.Millisecond):
		case <-n.Done():
			f.timeline.begin(incident{what: "exited", nodes: []string{name}, effect: exits, members: knownMembers(n)})()
			f.machines.crash([]string{name}, f.machines.hangUp)
			time.Sleep(time.Until(end))
			f.machines.open(name)
			return
		}
	}
}

// noteOutsider records that a node has left the cluster, or has yet to join it.
func (f *faults) noteOutsider(n *Node) {
	if f.world.churn && !f.bursts.counters.stored.isMember(n) {
		f.timeline.begin(incident{what: "is no member", nodes: []string{n.Name()}, effect: lacksPeers})()
	}
}

// knownMembers returns the names in a node's own map, which stands still with its disk.
func knownMembers(n *Node) map[string]bool {
	members := map[string]bool{n.Name(): true}
	if m := n.Membership().Raft.Map(); m != nil {
		for _, peer := range m.Peers {
			members[peer.Name] = true
		}
	}
	return members
}

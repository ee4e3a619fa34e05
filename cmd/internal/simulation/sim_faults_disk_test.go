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
	return f.oneOrTwo(r)
}

func (f *faults) slowDisksPermanently(r *rand.Rand) {
	f.sleep(r, time.Second, 10*time.Second)
	f.slowSomeDisks(r, func() { f.wait(2 * f.world.length) })
}

func (f *faults) slowDisksTemporarily(r *rand.Rand) {
	f.slowSomeDisks(r, func() { f.sleepFaultDuration(r) })
}

// slowSomeDisks gives some disks a random fsync latency each, until the callback returns.
func (f *faults) slowSomeDisks(r *rand.Rand, meanwhile func()) {
	for _, name := range f.someOrAll(r) {
		defer f.slowDisk(name, oneOf[time.Duration](r, 50, 70, 70, 120, 120, 300, 500, 700)*time.Millisecond)()
	}
	meanwhile()
}

// slowDisk sets a node's fsync latency until heal is called. It does nothing if the disk is already slow.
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
	f.sleepFaultDuration(r)
}

// fillDisk leaves a disk with almost no free space until heal is called. It does nothing if the disk is already full.
func (f *faults) fillDisk(name string) (heal func()) {
	const nearlyNone = 1 << 20
	free := &f.machines.disk(name).freeBytes
	if free.Swap(nearlyNone) == nearlyNone {
		return func() {}
	}

	f.workload.mayLackJournals.Store(true)
	over := f.timeline.begin(incident{what: whatDiskFull, nodes: []string{name}, effect: stops, staysUp: true, mayLoseData: true})
	return func() {
		free.Store(ampleFreeBytes)
		over()
	}
}

// maxStallSpread bounds the random offsets between the stalls of different disks. An outage of shared storage does not
// start or end on all machines at once.
const maxStallSpread = 2 * time.Second

// stallSomeDisks makes fsyncs hang on some disks for up to about a minute. Sometimes only raft.db is affected.
func (f *faults) stallSomeDisks(r *rand.Rand) {
	length := between(r, time.Second, min(4*f.world.longestFault, time.Minute))
	scope := oneOf(r, wholeDisk, wholeDisk, wholeDisk, raftFile)
	spread := oneOf(r, time.Millisecond, maxStallSpread)

	var stalls sync.WaitGroup
	for _, name := range f.machines.reserve(f.someOrAll(r)) {
		before, after := between(r, 0, spread), between(r, 0, spread)
		stalls.Go(func() {
			time.Sleep(before)
			f.stallDisk(name, scope, length+after)
			f.machines.release(name)
		})
	}
	stalls.Wait()
}

// stallDisk makes a node's fsyncs hang. If the node exits as a result, it is restarted after the stall.
func (f *faults) stallDisk(name string, scope stallScope, length time.Duration) {
	stall := incident{what: string(scope) + " stalled", nodes: []string{name}, effect: stallsDisk}
	if scope == raftFile {
		stall.effect = stallsRaft
	}
	defer f.timeline.begin(stall)()

	n := f.c.node(name)
	f.noteOutsider(n)
	defer f.noteOutsider(n) // a leaving node may be removed during the stall

	end := time.Now().Add(length)
	time.AfterFunc(length, f.machines.disk(name).stall(scope))

	for time.Now().Before(end) || n.Membership().DiskStall() >= node.ReportStallAfter { // on a slow disk, the write outlasts the stall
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

// noteOutsider adds a timeline entry if n has left the cluster or has not joined it yet. checkExits does not require
// such a node to exit when its disk hangs.
func (f *faults) noteOutsider(n *Node) {
	if f.world.churn && !f.bursts.counters.stored.isMember(n) {
		f.timeline.begin(incident{what: "is no member", nodes: []string{n.Name()}, effect: lacksPeers})()
	}
}

// knownMembers returns the node names in n's own partition map, which cannot advance while n's disk is stalled.
func knownMembers(n *Node) map[string]bool {
	members := map[string]bool{n.Name(): true}
	if m := n.Membership().Raft.Map(); m != nil {
		for _, peer := range m.Peers {
			members[peer.Name] = true
		}
	}
	return members
}

package simulation

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"pipelinedht/cmd/internal/node/diagnosis"
	"pipelinedht/partition/storage"
)

// nodeState is the state of a node when one of its files is corrupted.
type nodeState string

const (
	whileRunning nodeState = "running"
	whileStopped nodeState = "stopped"
	whileKilled  nodeState = "killed"
)

var everyNodeState = []nodeState{whileRunning, whileStopped, whileKilled}

const (
	// replaceDiskAdvice must appear in the error of every node that cannot repair its files.
	replaceDiskAdvice = "start the node with the same --name"
	// scrubbedWithin is how soon after startup a node has scrubbed a small store, as most simulated stores are.
	scrubbedWithin = 20 * time.Second
	// repairTimeout is the timeout for a repair. It allows for a scrub under heavy load, and for network faults.
	repairTimeout = 5 * time.Minute
)

func hasFixedDisks(w *world) bool { return hasDisks(w) && !w.churn }

// failReads fails all reads for a moment, on one node or on all at once.
func (f *faults) failReads(r *rand.Rand) {
	all := f.machines.names
	names := oneOf(r, all, []string{oneOf(r, all...)})
	length := between(r, 300*time.Millisecond, 3*time.Second)

	var nodes sync.WaitGroup
	for _, name := range f.machines.reserve(names) {
		nodes.Go(func() {
			defer f.machines.release(name)
			f.failReadsDuringScrub(name, length)
		})
	}
	nodes.Wait()
}

// failReadsDuringScrub checks that a node does not mistake transient read errors for corruption. It starts an extra
// scrub, because the node's own scrub finishes within milliseconds here.
func (f *faults) failReadsDuringScrub(name string, length time.Duration) {
	defer f.timeline.begin(incident{what: "reads failed", nodes: []string{name}, effect: disturbs, mayLoseData: true})()
	store := f.c.node(name).Store()
	before := store.Corruption().Files

	// The extra second lets retried reads succeed before another read fault can begin.
	ctx, cancel := timeout(length + time.Second)
	defer cancel()
	time.AfterFunc(length, f.machines.disk(name).failReads())
	_ = store.Scrub(func(int) error { return ctx.Err() }) // the scrub need not finish
	<-ctx.Done()

	if store.Corruption().Files > before {
		f.c.t.Errorf("%s takes read errors of %v for damage", name, length)
	}
}

// corruptRandomFile corrupts one file of one node. The cluster survives corruption only if the other replicas are
// intact (P17 in docs/internals/guarantees.md), so no other fault may stop a node meanwhile.
func (f *faults) corruptRandomFile(r *rand.Rand) {
	isWhole, release := f.reserveAllNodes()
	defer release()
	if !isWhole {
		return
	}

	files := oneOf(r, sstableFiles, oneOf(r, everyFileKind...)) // favor sstables, which hold nearly all real data
	f.corruptFileAndRepair(r, oneOf(r, f.world.names()...), files, oneOf(r, everyCorruptionKind...), oneOf(r, everyNodeState...))
}

// corruptFileAndRepair corrupts a file. It returns once the node has repaired itself, or has asked for a new disk and received
// one.
func (f *faults) corruptFileAndRepair(r *rand.Rand, name string, files fileKind, kind corruptionKind, state nodeState) {
	what := fmt.Sprintf("%s in %s while %s", kind, files, state)
	defer f.timeline.begin(incident{what: what, nodes: []string{name}, effect: disturbs, mayLoseData: true})()

	// Restart first, which flushes the memtable, so that the store has both sstables and newer writes. After a kill,
	// this also covers the case where the manifest's last record is a flush whose WAL is already deleted.
	f.restartOrReplace(name, oneOf(r, whileStopped, whileKilled), func() {})
	f.supervise(name, between(r, time.Second, 5*time.Second))
	f.awaitRedundancy(name)

	var damaged *corruption
	place := fork(r)
	damage := func() { damaged = f.machines.damage(place, name, files, kind) }
	if state == whileRunning {
		damage()
		f.supervise(name, between(r, time.Second, scrubbedWithin))
		f.awaitRedundancy(name)
		// Restart to trigger a scrub, which otherwise runs only once a day.
		f.restartOrReplace(name, oneOf(r, whileStopped, whileKilled), func() {})
	} else {
		f.restartOrReplace(name, state, damage)
	}

	f.superviseScrub(name)
	if files == sstableFiles && damaged != nil {
		f.superviseUntil(name, fmt.Sprintf("rid of its table with %+v", *damaged), func() bool {
			d := f.machines.disk(name)
			_, err := d.files.Stat(damaged.path)
			return err != nil || d.corruption.Load() == nil
		})
	}
	f.awaitRedundancy(name)
}

// awaitRedundancy waits until the node is ready, all nodes are voters, and every partition has at least two in-sync
// replicas.
func (f *faults) awaitRedundancy(name string) {
	f.superviseUntil(name, "back in its cluster", func() bool {
		n := f.c.node(name)
		if n.Ready() != nil || len(n.Membership().Raft.Status().Voters) < f.world.nodes {
			return false
		}
		for _, row := range n.Ring().Rows {
			if len(row.InSync) < 2 {
				return false
			}
		}
		return true
	})
}

// restartOrReplace stops or kills a node, runs the callback, and restarts the node. If the restart fails, it replaces
// the disk.
func (f *faults) restartOrReplace(name string, state nodeState, meanwhile func()) {
	defer f.timeline.outage(string(state), name)()
	if state == whileKilled {
		f.machines.crash([]string{name}, f.machines.hangUp)
	} else {
		f.machines.shutDown(name)
	}

	meanwhile()
	if err := f.machines.tryOpen(name); err != nil {
		f.replaceDisk(name, err)
	}
}

// supervise waits for up to d. It replaces the node's disk if the node exits or reports irreparable corruption.
func (f *faults) supervise(name string, d time.Duration) {
	n := f.c.node(name)
	select {
	case <-time.After(d):
		if cause := irreparableCorruption(n); cause != nil {
			f.machines.crash([]string{name}, f.machines.hangUp)
			f.replaceDisk(name, cause)
		}
	case <-n.Done():
		f.machines.crash([]string{name}, f.machines.hangUp)
		f.replaceDisk(name, n.Wait())
	}
}

// irreparableCorruption returns an error if the node keeps serving with corruption that it cannot repair.
func irreparableCorruption(n *Node) error {
	h := n.Membership().Host()
	if h == nil || h.Status().Corruption.BlocksWrites { // a node that cannot write must exit by itself
		return nil
	}
	return diagnosis.WithDataRemedy(h.Status().Corruption.Err) // with the advice that a failed start adds
}

// superviseScrub waits for the startup scrub. For a large store, it waits only long enough for raft.db to be checked.
func (f *faults) superviseScrub(name string) {
	start := time.Now()
	f.superviseUntil(name, "scrubbed", func() bool {
		ended := f.c.scrubbedAt(name)
		return (ended != nil && ended.After(start)) || time.Since(start) > scrubbedWithin+storage.ScrubPatience
	})
}

func (f *faults) superviseUntil(name, what string, isDone func() bool) {
	for start := time.Now(); !isDone(); f.supervise(name, time.Second) {
		if time.Since(start) > repairTimeout {
			f.c.t.Errorf("%s is not %s after %v: %s", name, what, repairTimeout, f.c.status(name).Reasons)
			return
		}
	}
}

// replaceDisk checks that the node's error advises replacing the disk, and then restarts the node on an empty disk.
func (f *faults) replaceDisk(name string, cause error) {
	defer f.timeline.outage("started empty", name)()
	note(f.c.t, "%s has given up: %v", name, cause)
	if !strings.Contains(cause.Error(), replaceDiskAdvice) {
		f.c.t.Errorf("%s does not say what to do", name)
	}

	f.machines.emptyDisk(name)
	f.workload.rejoining.Store(name, true)
	f.machines.open(name, joining(f.world.names()...))
	f.superviseUntil(name, "ready", func() bool { return f.c.node(name).Ready() == nil })
}

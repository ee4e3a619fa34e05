package simulation

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/tests/harness"
)

// canRollBack reports whether up-to-date replicas will be reachable when a node starts from an old disk image. Without
// them, the product makes no guarantees.
func canRollBack(w *world) bool {
	return toleratesDiskLoss(w) && w.concurrentFaults == 1 && !w.upgrades
}

// rollBackDisk restarts a node from a disk image that lacks a few seconds of acknowledged writes. Either that node
// crashes alone, or the whole cluster stops and that node starts last. The restart does not wait for the other nodes to
// elect a Raft leader.
func (f *faults) rollBackDisk(r *rand.Rand) {
	isWhole, release := f.reserveAllNodes()
	defer release()
	if !isWhole {
		return
	}

	names := shuffled(r, f.world.names())
	victim := names[len(names)-1]
	defer f.timeline.begin(incident{what: "rolled back", nodes: []string{victim}, effect: disturbs, mayLoseData: true})()
	f.workload.mayLackJournals.Store(true)

	var restore func()
	f.restartOrReplace(victim, whileStopped, func() { restore = f.machines.takeImage(victim) })
	f.awaitAllReplicas(victim)
	f.bursts.launch(fork(r))
	time.Sleep(between(r, time.Second, 3*time.Second))

	if r.IntN(2) == 0 {
		f.restartOrReplace(victim, whileKilled, restore)
	} else {
		f.restartInOrder(names, restore)
	}
	f.awaitAllReplicas(victim)
}

// restartInOrder stops nodes one after the other, and starts them in the same order.
func (f *faults) restartInOrder(names []string, beforeLastStart func()) {
	defer f.timeline.outage("stopped in order", names...)()
	for _, name := range names {
		f.machines.shutDown(name)
	}

	last := len(names) - 1
	for _, name := range names[:last] {
		f.machines.open(name)
	}
	beforeLastStart()
	f.machines.open(names[last])
}

// awaitAllReplicas waits until all nodes have reported full replication for two seconds. A single reading is not
// enough, because a node's map may be stale just after startup.
func (f *faults) awaitAllReplicas(restarted string) {
	const calm = 2 * time.Second

	since := time.Now()
	f.superviseUntil(restarted, "in sync with all others", func() bool {
		if slices.ContainsFunc(f.world.names(), f.lacksRedundancy) {
			since = time.Now()
		}
		return time.Since(since) >= calm
	})
}

// takeImage copies the durable contents of a node's disk. If the node is running, call synctest.Wait first. restore rolls
// the disk back to that image, and requires the node to be down.
func (m *machines) takeImage(name string) (restore func()) {
	dir := filepath.Join(m.dir, name)
	image := dir + ".image"
	harness.Must(m.c.t, os.CopyFS(image, os.DirFS(dir)))
	for wal := range m.disk(name).wals.Range {
		harness.Must(m.c.t, wal.(*walFile).File.Sync()) // the underlying file has only the bytes whose fsync has completed
	}
	files := m.disk(name).files.CrashClone(vfs.CrashCloneCfg{})

	return func() {
		m.c.mayDiverge.Store(true)
		harness.Must(m.c.t, errors.Join(os.RemoveAll(dir), os.Rename(image, dir)))
		m.setDisk(name, files)
	}
}

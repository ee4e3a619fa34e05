package replica

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// playCatchUp simulates catch-up under constant writes, with transfers slow enough to outlast both the log and its
// in-memory tail. Either a node goes offline and returns, or a partition moves. The cluster must settle with no
// snapshot for a returning node, and at most one for a new replica. Half of the runs inject faults into the transfers,
// and may need more snapshots.
func playCatchUp(seed uint64) (*simulation, error) {
	w := faultFreeCluster(seed)
	w.chunkTime, w.maxCompacted = time.Duration(100+w.rng.IntN(900))*time.Millisecond, math.MaxInt
	for _, n := range w.nodes {
		n.core.cfg.LogTailBytes = 30
	}
	w.windowBytes = 30
	if err := w.settleWhileWritten(); err != nil {
		return w, err
	}

	before := w.raft.latest()
	clear(w.oracle.snapshots)
	for range 8 {
		c := &simClient{w: w, id: len(w.clients), only: []partition.ID{0}}
		w.clients = append(w.clients, c)
		c.next()
	}

	if w.rng.IntN(2) == 0 {
		w.raft.moveTargets(w)
	} else {
		n := w.nodes[w.rng.IntN(len(w.nodes))]
		n.dead = true
		n.stop(time.Duration(w.rng.IntN(2)) * time.Second)
		if err := w.runUntil(w.now + time.Duration(2000+w.rng.IntN(4000))*time.Millisecond); err != nil {
			return w, err
		}
		n.dead = false
		n.start()
	}

	isDisturbed := w.rng.IntN(2) == 0
	if isDisturbed {
		if err := w.disturbTransfers(); err != nil {
			return w, err
		}
	}
	if err := w.settleWhileWritten(); err != nil || isDisturbed {
		return w, err
	}

	for to, count := range w.oracle.snapshots {
		if count > 1 || slices.Contains(before.Rows[to.partition].InSync, to.node) {
			return w, fmt.Errorf("node %d has got %d snapshots of partition %d, which was on %v",
				to.node, count, to.partition, before.Rows[to.partition].InSync)
		}
	}
	return w, nil
}

// disturbTransfers crashes a node or breaks all connections while a transfer is in progress, up to three times.
func (w *simulation) disturbTransfers() error {
	isIncomplete := func(n *simNode) bool { return n.disk[0] != nil && n.disk[0].missing != nil }
	for end, faults := w.now+5*time.Second, 3; w.now < end && faults > 0; {
		if err := w.runUntil(w.now + time.Duration(w.rng.IntN(300))*time.Millisecond); err != nil {
			return err
		}
		if !slices.ContainsFunc(w.nodes, isIncomplete) {
			continue
		}
		if faults--; w.rng.IntN(3) == 0 {
			w.breakConnections()
		} else {
			w.nodes[w.rng.IntN(len(w.nodes))].crash()
		}
	}
	return nil
}

// settleWhileWritten runs until the cluster is settled and every partition has acknowledged a new write.
func (w *simulation) settleWhileWritten() error {
	limit := 30 * time.Second
	hasCrashedThrice := func(n *simNode) bool { return n.runID/2 >= 3 }
	if slices.ContainsFunc(w.nodes, hasCrashedThrice) {
		limit += maxSlowTime
	}

	for begin := w.now; w.now < begin+limit; {
		if err := w.runUntil(w.now + 100*time.Millisecond); err != nil {
			return err
		}
		if w.settled() && slices.Min(w.oracle.lastWrite[:]) > begin {
			return nil
		}
	}
	return fmt.Errorf("not settled after %v of writes", limit)
}

func TestEveryHistoryCatchesUpWhileClientsWrite(t *testing.T) {
	playHistories(t, 8, playCatchUp)
}

// A snapshot may be hundreds of megabytes, so a brief fault must not restart it.
func TestSnapshotResumesAfterBriefFault(t *testing.T) {
	for name, hiccup := range map[string]func(w *simulation, receiver *simNode){
		"connections break": func(w *simulation, _ *simNode) { w.breakConnections() },
		"its disk stalls": func(w *simulation, n *simNode) {
			n.lag = 3 * time.Second
			w.after(time.Second, func() { n.lag = 0 })
		},
		"acknowledgements are lost": func(w *simulation, n *simNode) {
			pair := [2]partition.NodeID{n.id, w.raft.latest().Rows[0].Primary}
			w.cuts[pair] = true
			w.after(600*time.Millisecond, func() { delete(w.cuts, pair) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := faultFreeCluster(1)
			w.waitUntil(t, "all keys are written", func() bool {
				return w.settled() && len(w.oracle.history[0]) > 50 && len(w.node(w.raft.latest().Rows[0].Primary).disk[0].data) == simKeys
			})
			w.chunkTime, w.clientsStopped = 300*time.Millisecond, true
			row := w.raft.latest().Rows[0]
			receiver := w.node(row.Target[2])

			clear(w.oracle.snapshots)
			w.corruptReplica(receiver, 0)
			receiver.input(func(health.Instant) { receiver.core.ReportCorruption(0) })
			w.waitUntil(t, "the snapshot is under way", func() bool {
				tr := w.node(row.Primary).core.replica(0).primary.progress(receiver.id).transfer
				return tr != nil && tr.isInProgress()
			})

			hiccup(w, receiver)
			w.waitUntil(t, "settled", w.settled)
			if got := w.oracle.snapshots[snapshotTo{receiver.id, 0}]; got != 1 {
				t.Errorf("%d snapshots, want 1", got)
			}
		})
	}
}

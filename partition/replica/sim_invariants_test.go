package replica

import (
	"fmt"
	"maps"
	"slices"

	"pipelinedht/partition"
)

// The invariants that the simulation checks, by the numbers in its failure messages. W is the committed history of a
// partition, which the oracle keeps.
//
//	 1  The primary is in the in-sync set.
//	 2  Every in-sync replica durably holds all of W.
//	 3  An acknowledged entry is durable on every in-sync replica, and there are at least MinInSync of them.
//	 4  A node that may serve reads has committed all of W, and no later term has finished recovery.
//	 5  Every lease is covered by the takeover delay of the node that granted it.
//	 6  Two entries with the same ID are equal, and so are all entries before them.
//	 7  The data of a complete replica are the replay of its log's history.
//	 8  When a primary finishes recovery, every in-sync replica has its log.
//	 9  No incomplete or deleted replica is in sync.
//	10  A node does nothing before it has applied its own "peer up".
//	11  An operation is in W at most once, and never if its client learned that it had no effect.
//	14  A read returns the key's last value in W at some instant during the call.
//	15  After the faults, every in-sync set reaches its target, replicas are equal, and no proposal stays open.
//
// T1 to T13 are the invariants of package txn; see sim_txn_oracle_test.go.

// check verifies the invariants that must hold after every event.
func (w *simulation) check() {
	w.observe()
	m := w.raft.latest()
	for id := range m.Rows {
		w.checkRow(partition.ID(id), &m.Rows[id])
	}
	for _, n := range w.nodes {
		if n.core != nil && n.core.up && n.stoppedAt == 0 { // a node does nothing during a clock stall
			w.checkNode(n)
			if w.seq%16 == 0 { // sampling is enough, because a wrong summary persists for many events
				w.checkSummary(n.core)
			}
		}
	}
}

// checkRow verifies that the primary is in sync, and that every in-sync replica is complete and has all committed
// entries (invariants 1, 2 and 9).
func (w *simulation) checkRow(id partition.ID, row *partition.Row) {
	t := w.oracle
	if !slices.Contains(row.InSync, row.Primary) {
		t.fail("invariant 1: partition %d: primary %d is not in %v", id, row.Primary, row.InSync)
	}

	last := partition.Seq(len(t.history[id]))
	for _, n := range row.InSync {
		d := w.node(n).disk[id]
		if d == nil {
			if last > 0 {
				t.fail("invariant 9: in-sync node %d has no replica of partition %d", n, id)
			}
			continue
		}
		if d.corrupt {
			continue
		}

		if d.missing != nil {
			t.fail("invariant 9: in-sync node %d has an incomplete replica of partition %d", n, id)
		}
		if last == 0 {
			continue
		}
		if at, ok := d.idAt(last); !ok || at != t.history[id][last-1].entry.ID {
			t.fail("invariant 2: in-sync node %d of partition %d has %v at %d, W has %v",
				n, id, d.last(), last, t.history[id][last-1].entry.ID)
		}
	}
}

// checkNode verifies that a node cannot serve stale reads, and that no peer may take over while the node holds an
// unexpired lease from it (invariants 4 and 5).
func (w *simulation) checkNode(n *simNode) {
	t := w.oracle
	now := n.clock()
	for _, r := range n.core.replicas {
		if r == nil || r.primary == nil || r.primary.phase != serving || n.w.now < n.pausedUntil {
			continue
		}
		if w.txns != nil {
			w.txns.oracle.checkPrimary(n, r.primary)
		}

		n.core.now = now
		if !r.primary.hasLeases() {
			continue
		}
		if r.log.Commit < partition.Seq(len(t.history[r.id])) {
			t.fail("invariant 4: node %d may read partition %d at %d, W is at %d", n.id, r.id, r.log.Commit, len(t.history[r.id]))
		}
		if t.served[r.id] > r.row.Term {
			t.fail("invariant 4: node %d may read partition %d in term %d, term %d has recovered", n.id, r.id, r.row.Term, t.served[r.id])
		}
	}

	for _, g := range w.nodes {
		p := n.core.peers[g.id]
		if p == nil || g.core == nil || now >= p.leaseUntil || p.leaseVersion == 0 {
			continue
		}
		started := g.clock().Sub(g.core.startedAt) < g.core.cfg.TakeoverDelay
		if q := g.core.peers[n.id]; !started && (q == nil || g.clock() >= q.noTakeoverUntil) {
			t.fail("invariant 5: node %d has a lease from node %d that no takeover delay covers", n.id, g.id)
		}
	}
}

// checkSummary verifies that a read of any key would succeed in each partition that Contended reports as uncontended.
func (w *simulation) checkSummary(n *Node) {
	contended, ok := n.Contended(n.m.Version, nil, nil, n.now)
	for id := range partition.ID(len(n.m.Rows)) {
		row := &n.m.Rows[id]
		if !ok || row.Primary != n.cfg.Self || slices.Contains(contended, id) {
			continue
		}
		isClear, _ := n.IsClear(id, row.Term)
		err := n.CheckRead(id, row.Term, nil, n.now)
		if !isClear || err != nil || len(n.Pending(id, nil, nil)) > 0 {
			w.oracle.fail("invariant 14: node %d may list partition %d, but not read all its keys: %v", n.cfg.Self, id, err)
		}
	}
}

// checkRecovered verifies that all in-sync replicas have the primary's log after recovery (invariant 8).
func (w *simulation) checkRecovered(n *simNode, r *localReplica) {
	for _, id := range r.row.InSync {
		d := w.node(id).disk[r.id]
		if d != nil && d.corrupt {
			continue // the replica was corrupted after its Report, and has yet to announce that
		}
		if r.log.Last.Seq > 0 && (d == nil || d.last() != r.primary.logTail.base) {
			w.oracle.fail("invariant 8: node %d recovered partition %d at %v, node %d is not there", n.id, r.id, r.log.Last, id)
		}
	}
}

// checkReplay verifies that a replica's data equals the replay of its log (invariant 7).
func (w *simulation) checkReplay(n *simNode, id partition.ID, d *diskReplica) {
	w.oracle.transfers++
	want, ok := w.oracle.replay(id, d.last())
	if !ok {
		w.oracle.fail("invariant 7: node %d has %v of partition %d, whose history nobody knows", n.id, d.last(), id)
	} else if !w.oracle.isReplay(d.data, want) {
		w.oracle.fail("invariant 7: node %d, partition %d at %v: has %v, the replay gives %v", n.id, id, d.last(), d.data, want)
	}
}

// checkEnd verifies that the cluster has converged after the faults (invariant 15).
func (w *simulation) checkEnd() error {
	m := w.raft.latest()
	for id := range m.Rows {
		row := &m.Rows[id]
		if !row.Settled() {
			return fmt.Errorf("invariant 15: partition %d is not settled: %+v", id, *row)
		}

		facts := w.oracle.history[id]
		var last partition.EntryID
		if w.restore.done {
			last = w.node(row.Primary).disk[partition.ID(id)].last()
		} else if len(facts) > 0 {
			last = facts[len(facts)-1].entry.ID
		}
		want, _ := w.oracle.replay(partition.ID(id), last)

		for _, nid := range row.InSync {
			n := w.node(nid)
			d := n.disk[partition.ID(id)]
			if d == nil && len(facts) == 0 {
				continue
			}

			if d.last().Compare(last) < 0 || d.missing != nil {
				return fmt.Errorf("invariant 15: node %d, partition %d ends at %v missing %v, W at %v", nid, id, d.last(), d.missing, last)
			}
			if d.last() == last && !w.oracle.isReplay(d.data, maps.Clone(want)) {
				return fmt.Errorf("invariant 7: node %d, partition %d at %v: has %v, the replay gives %v", nid, id, last, d.data, want)
			}
			if d.commit < last.Seq {
				return fmt.Errorf("node %d has not stored that all of partition %d is committed: up to %d of %v", nid, id, d.commit, last)
			}
			if w.restore.done {
				if err := w.restore.check(w, partition.ID(id), d); err != nil {
					return err
				}
			}

			if r := n.core.replica(partition.ID(id)); r.primary != nil && r.log.Commit != r.log.Last.Seq {
				return fmt.Errorf("invariant 15: node %d, partition %d: nobody writes any more, and %d of %d is committed", nid, id, r.log.Commit, r.log.Last.Seq)
			}
			if len(n.core.proposals.inflight)+len(n.core.proposals.queued) > 0 {
				return fmt.Errorf("invariant 15: node %d still has proposals open", nid)
			}
		}
	}
	return nil
}

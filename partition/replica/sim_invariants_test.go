package replica

import (
	"fmt"
	"slices"

	"pipelinedht/partition"
)

// check judges every invariant that holds at any moment.
func (w *world) check() {
	w.observe()
	m := w.raft.latest()
	for id := range m.Table {
		w.checkRow(partition.ID(id), &m.Table[id])
	}
	for _, n := range w.nodes {
		if n.core != nil && n.core.up && n.stoppedAt == 0 { // a node whose clock has stopped does nothing
			w.checkNode(n)
		}
	}
}

// checkRow: every in-sync copy is whole and has all of W (invariants 1, 2, 9).
func (w *world) checkRow(id partition.ID, row *partition.Row) {
	t := w.oracle
	if !slices.Contains(row.InSync, row.Primary) {
		t.fail("invariant 1: partition %d: primary %d is not in %v", id, row.Primary, row.InSync)
	}
	last := partition.Seq(len(t.history[id]))
	for _, n := range row.InSync {
		d := w.node(n).disk[id]
		if d == nil {
			if last > 0 {
				t.fail("invariant 9: in-sync node %d has no copy of partition %d", n, id)
			}
			continue
		}
		if d.damaged {
			continue
		}
		if d.missing != nil {
			t.fail("invariant 9: in-sync node %d has a marked copy of partition %d", n, id)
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

// checkNode: a node that may answer reads has seen all of W (invariant 4), and a lease is backed by a promise
// (invariant 5).
func (w *world) checkNode(n *simNode) {
	t := w.oracle
	now := n.clock()
	for _, r := range n.core.replicas {
		if r == nil || r.primary == nil || r.primary.phase != serving || n.w.now < n.pausedUntil {
			continue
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
			t.fail("invariant 5: node %d has a lease from node %d that no promise backs", n.id, g.id)
		}
	}
}

// checkRecovered: when a term begins to serve, every in-sync copy has its log
// (invariant 8).
func (w *world) checkRecovered(n *simNode, r *localReplica) {
	for _, id := range r.row.InSync {
		d := w.node(id).disk[r.id]
		if d != nil && d.damaged {
			continue // damaged since its report, and it will report that
		}
		if r.log.Last.Seq > 0 && (d == nil || d.last() != r.primary.window.base) {
			w.oracle.fail("invariant 8: node %d recovered partition %d at %v, node %d is not there", n.id, r.id, r.log.Last, id)
		}
	}
}

// checkReplay: a copy that is whole is the replay of its history (invariant 7).
func (w *world) checkReplay(n *simNode, id partition.ID, d *diskReplica) {
	w.oracle.transfers++
	want, ok := w.oracle.replay(id, d.last())
	if !ok {
		w.oracle.fail("invariant 7: node %d has %v of partition %d, whose history nobody knows", n.id, d.last(), id)
	} else if !sameData(want, d.data) {
		w.oracle.fail("invariant 7: node %d, partition %d at %v: has %v, the replay gives %v", n.id, id, d.last(), d.data, want)
	}
}

// checkEnd: with the faults over, every target is reached and all copies are
// equal (invariant 15).
func (w *world) checkEnd() error {
	m := w.raft.latest()
	for id := range m.Table {
		row := &m.Table[id]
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
				return fmt.Errorf("invariant 15: node %d, partition %d ends at %v with mark %v, W at %v", nid, id, d.last(), d.missing, last)
			}
			if d.last() == last && !sameData(d.data, want) {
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

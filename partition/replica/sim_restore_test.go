package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/txn"
)

// restore simulates a disk rollback: all nodes are killed, and one restarts from an old image of its disk. The cluster
// may then serve old values, so most invariants no longer hold. But every entry that another in-sync replica has stored
// as committed must survive, and so must all puts after the rollback.
type restore struct {
	node     *simNode                       // nil if no disk is rolled back in this history
	disk     map[partition.ID]*diskReplica  // the old disk image that the node restarts from
	done     bool                           // the rollback has happened
	minStamp map[string]partition.Timestamp // the lowest timestamp that each key may have in the end
}

// plan schedules the rollback of a random node's disk, towards the end of the faults.
func (r *restore) plan(w *simulation) {
	r.node = w.nodes[w.rng.IntN(len(w.nodes))]
	copied := time.Duration(w.rng.Int64N(int64(simFaults)))
	w.after(copied, func() {
		if w.faultsOff { // faultFreeCluster has disabled faults
			return
		}
		w.logf("the disk of node %d is copied", r.node.id)
		r.disk = make(map[partition.ID]*diskReplica)
		for id, d := range r.node.disk {
			r.disk[id] = d.clone()
		}
	})
	w.after(copied+time.Duration(w.rng.Int64N(int64(simFaults-copied)))+1, func() { r.rollBack(w) })
}

func (r *restore) rollBack(w *simulation) {
	if r.disk == nil {
		return
	}
	for _, n := range w.nodes {
		n.crash()
	}
	w.logf("the disk of node %d is rolled back", r.node.id)
	r.node.disk, r.done, r.minStamp = r.disk, true, make(map[string]partition.Timestamp)
	for i, row := range w.raft.latest().Rows {
		id, proven := partition.ID(i), 0
		for _, n := range row.InSync {
			if d := w.node(n).disk[id]; d != nil && n != r.node.id {
				proven = max(proven, int(d.commit))
			}
		}
		for _, f := range w.oracle.history[id][:min(proven, len(w.oracle.history[id]))] {
			r.minStamp[string(f.entry.Key)] = f.entry.Timestamp
		}
	}
	r.node.start()
}

// recordWrite remembers the timestamp of a put acknowledged after the rollback, so that the final check can verify that
// the put was not lost.
func (r *restore) recordWrite(op *partition.Op, out partition.Outcome) {
	if op.Kind == partition.OpPut && !out.Failed {
		r.minStamp[string(op.Key)] = max(r.minStamp[string(op.Key)], out.Timestamp)
	}
}

// check verifies the final state of a replica.
func (r *restore) check(w *simulation, id partition.ID, d *diskReplica) error {
	for _, key := range w.oracle.keys[id] {
		if want := r.minStamp[key]; want > 0 && d.data[key].Timestamp < want {
			return fmt.Errorf("the disk of node %d was rolled back: key %s has %+v in the end, it had %d before",
				r.node.id, key, d.data[key], want)
		}
	}
	return nil
}

// rescue writes the records that a partition lost in a disk rollback back to its primary, one at a time.
func (n *simNode) rescue(job Job) {
	d := n.disk[job.Partition].clone()
	var keys []string
	for _, rec := range d.log {
		if rec.ID.Seq > job.After.Seq {
			keys = append(keys, string(rec.Key))
		}
	}
	if job.Snapshot {
		keys = slices.Collect(maps.Keys(d.data))
	}
	keys = slices.DeleteFunc(keys, txn.IsHidden)
	slices.Sort(keys)
	n.w.logf("node %d writes %d keys of partition %d again, after %v", n.id, len(keys), job.Partition, job.After)

	runID, committed := n.runID, partition.Seq(0)
	var next func()
	next = func() {
		if n.runID != runID {
			return
		}
		if len(keys) == 0 {
			n.input(func(now health.Instant) { n.core.JobDone(job, JobResult{}, now) })
			return
		}

		rec, row := d.data[keys[0]], n.w.raft.latest().Rows[job.Partition]
		n.w.nextOp++
		op := partition.Op{
			ID:   partition.OpID{Node: n.id, Incarnation: n.inc, Counter: n.w.nextOp},
			Kind: partition.OpImport, Key: []byte(keys[0]), Timestamp: rec.Timestamp, Value: rec.Value,
			Term: row.Term, Attempt: 1, MadeAfter: committed,
		}
		if rec.Tombstone {
			op.Kind = partition.OpImportDelete
		}

		responded := false
		respond := func(out partition.Outcome, _ partition.KeyState, err error) {
			if responded {
				return
			}
			responded = true
			if err == nil {
				keys = keys[1:]
			} else if errors.Is(err, partition.ErrOldID) {
				committed = out.Commit
			}
			n.w.after(time.Duration(n.w.rng.IntN(10))*time.Millisecond, next)
		}

		if to := n.w.node(row.Primary); to.core != nil {
			to.whenAwake(func() { to.propose(op, Lookup{}, respond) })
		}
		n.w.after(500*time.Millisecond, func() { respond(partition.Outcome{}, partition.KeyState{}, partition.ErrUnknown) })
	}

	next()
}

package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// diskReplica is a replica's state on a simulated disk.
type diskReplica struct {
	base    partition.EntryID // the entry just before log[0]
	log     []partition.LogRecord
	data    map[string]partition.Record
	missing *partition.Missing
	stamp   partition.Timestamp
	commit  partition.Seq
	// compacted holds the records that precede log; a real store keeps only their keys. floor is the entry just before
	// them.
	compacted []partition.LogRecord
	floor     partition.EntryID
	// corrupt makes the replica unreadable until a transfer replaces it.
	corrupt bool
}

func (d *diskReplica) clone() *diskReplica {
	c := *d
	c.log, c.compacted, c.data = slices.Clone(d.log), slices.Clone(d.compacted), maps.Clone(d.data)
	return &c
}

func (d *diskReplica) last() partition.EntryID {
	if len(d.log) == 0 {
		return d.base
	}
	return d.log[len(d.log)-1].ID
}

func (d *diskReplica) position() partition.Position {
	pos := partition.Position{
		Last: d.last(), LogStart: d.base.Seq + 1, Timestamp: d.stamp, Commit: d.commit, Missing: d.missing,
	}
	first := d.base
	if pos.Compacted.Entries = partition.Seq(len(d.compacted)); len(d.compacted) > 0 {
		first = d.floor
	}
	if first.Seq > 0 {
		pos.Terms = append(pos.Terms, partition.TermStart{Term: first.Term, First: first.Seq})
	}
	for _, r := range slices.Concat(d.compacted, d.log) {
		if n := len(pos.Terms); n == 0 || pos.Terms[n-1].Term != r.ID.Term {
			pos.Terms = append(pos.Terms, partition.TermStart{Term: r.ID.Term, First: r.ID.Seq})
		}
	}
	return pos
}

func (d *diskReplica) append(e *partition.Entry) {
	r := e.LogRecord
	d.log = append(d.log, r)
	if !r.KeepsTimestamp {
		d.stamp = max(d.stamp, r.Timestamp)
	}
	switch r.Kind {
	case partition.EntryPut:
		d.data[string(r.Key)] = partition.Record{Timestamp: r.Timestamp, Expires: e.Expires, Value: e.Value}
	case partition.EntryTombstone:
		d.data[string(r.Key)] = partition.Record{Timestamp: r.Timestamp, Tombstone: true}
	case partition.EntryDelete:
		delete(d.data, string(r.Key))
	}
}

func (d *diskReplica) put(s partition.KeyState) {
	if s.Found {
		d.data[string(s.Key)] = s.Record
	} else {
		delete(d.data, string(s.Key))
	}
}

// begin starts an incoming transfer: it empties the replica or truncates its log, and appends the transfer's log
// records.
func (d *diskReplica) begin(h *partition.TransferHead) {
	if h.Reset {
		*d = diskReplica{base: h.After, data: map[string]partition.Record{}}
	}
	for len(d.log) > 0 && d.log[len(d.log)-1].ID.Seq > h.After.Seq {
		d.log = d.log[:len(d.log)-1]
	}
	if h.After != d.last() && (h.Since.Seq > 0 || d.missing != nil) {
		d.base, d.log, d.compacted = h.After, nil, nil
	}
	d.commit = min(d.commit, h.After.Seq) // as Position.Cut does; it matters after a disk rollback
	if h.After != d.last() || len(h.Records) > 0 && h.Records[0].ID.Seq != h.After.Seq+1 {
		panic(fmt.Sprintf("a transfer after %v with %d records begins on a log that ends at %v", h.After, len(h.Records), d.last()))
	}
	d.log = append(d.log, h.Records...)
	d.stamp = max(d.stamp, h.Position.Timestamp)
}

// trim drops or compacts the log records up to w.Trim. A compacted part with more than limit entries is dropped, unless
// it is pinned.
func (d *diskReplica) trim(w *Write, limit int) {
	if w.Trim == 0 {
		return
	}
	keeps := w.Keep == KeepPinned || w.Keep == KeepBounded && len(d.compacted) <= limit
	if !keeps || len(d.compacted) == 0 {
		d.compacted, d.floor = nil, d.base
	}
	for ; len(d.log) > 0 && d.log[0].ID.Seq <= w.Trim; d.log = d.log[1:] {
		if d.base = d.log[0].ID; keeps {
			d.compacted = append(d.compacted, d.log[0])
		}
	}
}

// commit makes a batch durable.
func (n *simNode) commit(ws []Write) {
	for _, wr := range ws {
		if wr.Drop {
			delete(n.disk, wr.Partition)
			continue
		}

		d := n.disk[wr.Partition]
		if d == nil {
			d = &diskReplica{data: map[string]partition.Record{}}
			n.disk[wr.Partition] = d
		}

		for _, e := range wr.Entries {
			if e.ID.Seq != d.last().Seq+1 {
				n.w.oracle.fail("node %d stores %v of partition %d after %v", n.id, e.ID, wr.Partition, d.last())
			}
			n.w.oracle.recordStored(wr.Partition, d.last(), e)
			d.append(&e)
		}

		if ch := wr.Chunk; ch != nil {
			if ch.Head != nil {
				d.begin(ch.Head)
			}
			for _, s := range ch.Values {
				d.put(s)
			}
			d.missing = wr.Missing
		}

		d.commit = max(d.commit, wr.Commit)
		d.trim(&wr, n.w.maxCompacted)
		if n.w.txns != nil {
			n.w.txns.oracle.checkLogEnd(n, wr.Partition, d.last())
		}
		if wr.Chunk != nil && d.missing == nil && !d.corrupt {
			n.w.checkReplay(n, wr.Partition, d)
		}
	}
}

// simView is what a transfer reads from: the replica as it was when the transfer began.
type simView struct {
	d      *diskReplica
	values []partition.KeyState
	next   int
}

// runJob executes a Job, as package host does.
func (n *simNode) runJob(job Job) {
	var r JobResult
	switch d := n.disk[job.Partition]; job.Kind {
	case JobTransfer, JobNextChunk:
		r.Chunk, r.Err = n.build(job)
	case JobCancel:
		delete(n.views, job.Transfer)
		return
	case JobRescue:
		if !n.w.restore.done {
			n.w.oracle.fail("node %d says that the primary of partition %d lacks committed entries: it has %+v", n.id, job.Partition, d.position())
		}
		n.rescue(job)
		return
	case JobKeys, JobLog, JobIntents:
		if n.unreadable(job.Partition) {
			r.Err = errors.New("damaged")
			break
		}
		if d == nil {
			break
		}
		if job.Kind == JobIntents {
			r.Intents = d.intents()
			break
		}

		r.Records = slices.Clone(d.log)
		for _, rec := range d.log {
			if rec.ID.Seq > job.After.Seq {
				r.Keys = append(r.Keys, rec.Key)
			}
		}
	}

	n.input(func(now health.Instant) { n.core.JobDone(job, r, now) })
}

func (n *simNode) build(job Job) (*Chunk, error) {
	m := &Chunk{Partition: job.Partition, Term: job.Term, Transfer: job.Transfer}
	v := n.views[job.Transfer]
	if job.Kind == JobTransfer {
		if n.unreadable(job.Partition) {
			return nil, errors.New("damaged")
		}
		d := n.disk[job.Partition]
		if d == nil {
			d = &diskReplica{data: map[string]partition.Record{}}
		}
		head, err := job.Head(d.position())
		if err != nil {
			return nil, err
		}

		v = &simView{d: d.clone()}
		v.read(job, head)
		n.views[job.Transfer], m.Head = v, head
		n.w.oracle.recordTransfer(job, head)
	}
	if v == nil {
		return nil, errors.New("no such transfer")
	}

	m.Index = v.next
	v.next++
	size := 1
	switch {
	case job.SingleChunk:
		size = len(v.values)
	case m.Head != nil && job.Transfer%2 == 0:
		size = 0 // simulate log records that fill the whole first chunk
	}
	size = min(size, len(v.values))

	m.Values, v.values = v.values[:size], v.values[size:]
	if m.Last = len(v.values) == 0; m.Last {
		delete(n.views, job.Transfer)
	}
	return m, nil
}

// read adds the transfer's log records to h, and collects the values to send.
func (v *simView) read(job Job, h *partition.TransferHead) {
	keys := map[string]bool{}
	if h.Reset {
		for k := range v.d.data {
			keys[k] = true
		}
	}
	for _, r := range slices.Concat(v.d.compacted, v.d.log) {
		if r.ID.Seq > h.After.Seq {
			h.Records = append(h.Records, r)
		}
		if r.ID.Seq > h.Base().Seq {
			keys[string(r.Key)] = true
		}
	}
	for _, k := range job.Keys {
		keys[string(k)] = true
	}
	for _, k := range slices.Sorted(maps.Keys(keys)) {
		rec, ok := v.d.data[k]
		v.values = append(v.values, partition.KeyState{Key: []byte(k), Found: ok, Record: rec})
	}
}

// unreadable reports whether a replica is corrupt, and if so reports the corruption to the Node.
func (n *simNode) unreadable(id partition.ID) bool {
	d := n.disk[id]
	if d == nil || !d.corrupt {
		return false
	}
	n.input(func(now health.Instant) { n.core.ReportCorruption(id) })
	return true
}

// idAt returns the ID of the entry at seq, if the log has it.
func (d *diskReplica) idAt(seq partition.Seq) (partition.EntryID, bool) {
	if d == nil || seq > d.last().Seq || seq < d.base.Seq {
		return partition.EntryID{}, false
	}
	if seq == d.base.Seq {
		return d.base, true
	}
	return d.log[seq-d.base.Seq-1].ID, true
}

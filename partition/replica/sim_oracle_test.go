package replica

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"pipelinedht/partition"
)

// oracle has a global view of the simulated cluster: the committed history of each partition (called W in failure
// messages), and every entry ever stored. sim_invariants_test.go lists the invariants that it checks.
type oracle struct {
	err         error
	keys        [simPartitions][]string
	history     [simPartitions][]committedEntry
	entries     map[partition.ID]map[partition.EntryID]link
	ops         map[partition.OpID]partition.EntryID
	never       map[partition.OpID]bool
	lifetimes   map[partition.OpID]lifetime   // for each write with a TTL
	addends     map[partition.OpID]int64      // the increment of each add
	keepsExpiry map[partition.OpID]bool       // the write keeps the previous value's expiry
	swept       map[string]bool               // the receipts that some replica has deleted
	expired     int                           // number of expired values
	served      [simPartitions]partition.Term // the latest term that was served
	closed      [simPartitions]closedTimestamp
	// lastRead and lastWrite are when each partition last served a read and acknowledged a write.
	lastRead, lastWrite [simPartitions]time.Duration

	reads      int
	writes     int
	commits    int
	adds       int // committed adds
	failedAdds int
	transfers  int
	corrupt    int // corrupt replicas found by a running node
	// compactedDeltas counts the deltas read from a compacted log. snapshots counts the snapshots sent to each replica.
	compactedDeltas int
	snapshots       map[snapshotTo]int
}

type snapshotTo struct {
	node      partition.NodeID
	partition partition.ID
}

func (t *oracle) recordTransfer(job Job, h *partition.TransferHead) {
	if h.Reset {
		t.snapshots[snapshotTo{job.To, job.Partition}]++
	} else if h.Since.Seq > 0 {
		t.compactedDeltas++
	}
}

// committedEntry is an entry of the committed history, with the time at which it was first committed.
type committedEntry struct {
	link
	at time.Duration
}

// closedTimestamp is the highest closed timestamp that a primary could have reported to a changefeed.
type closedTimestamp struct {
	after partition.Seq       // the commit sequence at that time
	stamp partition.Timestamp // later entries must have higher timestamps, or be imports
}

// lifetime is a value's TTL, counted from the invocation of its write.
type lifetime struct{ start, ttl time.Duration }

// link is an entry together with its predecessor's ID.
type link struct {
	prev  partition.EntryID
	entry partition.Entry
}

func newOracle() *oracle {
	t := &oracle{
		entries:     map[partition.ID]map[partition.EntryID]link{},
		ops:         map[partition.OpID]partition.EntryID{},
		never:       map[partition.OpID]bool{},
		lifetimes:   map[partition.OpID]lifetime{},
		addends:     map[partition.OpID]int64{},
		keepsExpiry: map[partition.OpID]bool{},
		swept:       map[string]bool{},

		snapshots: map[snapshotTo]int{},
	}
	for i := 0; ; i++ {
		key := fmt.Sprintf("k%d", i)
		id := partition.Of([]byte(key), simPartitions)
		if len(t.keys[id]) < simKeys {
			t.keys[id] = append(t.keys[id], key)
		}
		full := true
		for _, k := range t.keys {
			full = full && len(k) == simKeys
		}
		if full {
			break
		}
	}
	for id := range partition.ID(simPartitions) {
		t.entries[id] = map[partition.EntryID]link{}
	}
	return t
}

func (t *oracle) fail(format string, args ...any) {
	if t.err == nil {
		t.err = fmt.Errorf(format, args...)
	}
}

// recordStored records a stored entry, and verifies that entries with the same ID are equal (invariant 6).
func (t *oracle) recordStored(id partition.ID, prev partition.EntryID, e partition.Entry) {
	known, ok := t.entries[id][e.ID]
	if !ok {
		t.entries[id][e.ID] = link{prev, e}
		return
	}
	k := known.entry
	if known.prev != prev || k.Op != e.Op || k.Timestamp != e.Timestamp || k.Sum != e.Sum || k.Kind != e.Kind || k.Expires != e.Expires || string(k.Key) != string(e.Key) || string(k.Value) != string(e.Value) {
		t.fail("invariant 6: partition %d: ID %v names two entries: after %v and after %v", id, e.ID, known.prev, prev)
	}
}

// replay returns a partition's data as of the given entry. It walks the log backwards, because only the newest entry of
// each key counts.
func (t *oracle) replay(id partition.ID, at partition.EntryID) (map[string]partition.Record, bool) {
	d := &diskReplica{data: map[string]partition.Record{}}
	isReplayed := map[string]bool{}
	for at.Seq > 0 {
		l, ok := t.entries[id][at]
		if !ok {
			return nil, false
		}
		if !isReplayed[string(l.entry.Key)] {
			isReplayed[string(l.entry.Key)] = true
			d.append(&l.entry)
		}
		at = l.prev
	}
	return d.data, true
}

// isReplay reports whether a replica's data equals the result of replaying its log, ignoring receipts that have been
// deleted. It modifies the replayed map.
func (t *oracle) isReplay(data, replayed map[string]partition.Record) bool {
	for key := range t.swept {
		if _, ok := data[key]; !ok {
			delete(replayed, key)
		}
	}
	return maps.EqualFunc(data, replayed, func(x, y partition.Record) bool {
		return x.Timestamp == y.Timestamp && x.Tombstone == y.Tombstone && x.Expires == y.Expires && string(x.Value) == string(y.Value)
	})
}

// observe extends the committed history with the entries that primaries have committed since the last call.
func (w *simulation) observe() {
	t := w.oracle
	for _, n := range w.nodes {
		if n.core == nil {
			continue
		}
		for _, r := range n.core.replicas {
			if r == nil || r.primary == nil || r.primary.phase != serving {
				continue
			}
			if r.row.Term > t.served[r.id] {
				t.served[r.id] = r.row.Term
				w.checkRecovered(n, r)
			}
			for seq := partition.Seq(len(t.history[r.id])) + 1; seq <= r.log.Commit; seq++ {
				w.recordCommit(n, r, seq)
			}
			if stamp := r.primary.closedTimestamp(); stamp > t.closed[r.id].stamp {
				t.closed[r.id] = closedTimestamp{r.log.Commit, stamp}
			}
		}
	}
}

// recordCommit adds one entry to the committed history. It verifies that all in-sync replicas have stored the entry,
// and that its operation takes effect at most once (invariants 3 and 11).
func (w *simulation) recordCommit(n *simNode, r *localReplica, seq partition.Seq) {
	t := w.oracle
	at, ok := n.disk[r.id].idAt(seq)
	l, known := t.entries[r.id][at]
	if !ok || !known {
		t.fail("invariant 3: node %d committed %d/%d without having stored it", n.id, r.id, seq)
		return
	}
	for _, id := range r.row.InSync {
		if d := w.node(id).disk[r.id]; d == nil || d.last().Seq < seq {
			t.fail("invariant 3: node %d committed %v of partition %d, which node %d has not stored", n.id, at, r.id, id)
		}
	}

	if op := l.entry.Op; op != (partition.OpID{}) {
		if before, twice := t.ops[op]; twice {
			t.fail("invariant 11: operation %v is in W twice, as %v and %v", op, before, at)
		}
		if t.never[op] {
			t.fail("invariant 11: operation %v is in W though its client learned that nothing happened", op)
		}
		t.ops[op] = at
		if op.Node == expirer {
			t.checkExpired(w, r.id, &l.entry)
		}
		if t.keepsExpiry[op] {
			t.checkKeptExpiry(r.id, &l.entry)
		}
	}

	if e := &l.entry; !e.KeepsTimestamp && e.Timestamp <= t.closed[r.id].stamp {
		t.fail("closed timestamp: entry %v of partition %d has timestamp %d, after a primary had closed %+v", at, r.id, e.Timestamp, t.closed[r.id])
	}

	t.history[r.id] = append(t.history[r.id], committedEntry{l, w.now})
	t.commits++
	if w.txns != nil {
		w.txns.oracle.recordCommit(t.history[r.id])
	}
}

// checkKeptExpiry verifies that an entry keeps the key's previous expiry. For an add it also verifies the sum, which
// shows that no add was lost or executed twice.
func (t *oracle) checkKeptExpiry(id partition.ID, e *partition.Entry) {
	number := func(s partition.KeyState) int64 {
		if !s.Found || s.Tombstone {
			return 0
		}
		c, err := partition.ContentOf(s.Value)
		n, noNumber := c.Number()
		if err != nil || noNumber != nil {
			t.fail("an add to %s has to do with the value %q", e.Key, s.Value)
		}
		return n
	}

	var before partition.KeyState
	if f, ok := t.lastCommitted(id, e.Key); ok {
		before = f.entry.State()
		if before.Found && !before.Tombstone {
			delete(t.lifetimes, e.Op)
			if l, ends := t.lifetimes[f.entry.Op]; ends {
				t.lifetimes[e.Op] = l
			}
			if e.Expires != before.Expires {
				t.fail("%s has the expiry %d, and must keep that of %+v", e.Key, e.Expires, before)
			}
		}
	}

	by, isAdd := t.addends[e.Op]
	if !isAdd {
		return
	}
	t.adds++
	if sum := number(e.State()); sum != e.Sum || sum != number(before)+by {
		t.fail("an add to %s made %d, and says %d, after %+v", e.Key, sum, e.Sum, before)
	}
}

// Tolerances for expiry times. Values expire by the fastest clock, and clock rates differ by up to 4%. An isolated node
// lags until it reconnects.
const (
	simDrift = 0.04
	simLag   = 400 * time.Millisecond
	simLate  = 5 * time.Second // messages that carry the time can be delayed like any other
)

// lastCommitted returns a key's newest committed entry.
func (t *oracle) lastCommitted(id partition.ID, key []byte) (last committedEntry, ok bool) {
	for _, f := range slices.Backward(t.history[id]) {
		if string(f.entry.Key) == string(key) {
			return f, true
		}
	}
	return committedEntry{}, false
}

// checkExpired verifies that no value expires early.
func (t *oracle) checkExpired(w *simulation, id partition.ID, e *partition.Entry) {
	t.expired++
	f, ok := t.lastCommitted(id, e.Key)
	l, ends := t.lifetimes[f.entry.Op]
	switch {
	case !ok || !ends:
		t.fail("the value of %s has expired, but had no TTL: %+v", e.Key, f.entry)
	case float64(w.now-l.start) < float64(l.ttl)*(1-simDrift)-float64(simLag):
		t.fail("the value of %s, written at %v for %v, has expired at %v", e.Key, l.start, l.ttl, w.now)
	}
}

// checkRead verifies that a read is linearizable (invariant 14), and returned no long-expired value.
func (t *oracle) checkRead(w *simulation, k *simCall, found bool, stamp partition.Timestamp) {
	t.reads++
	t.lastRead[k.partition] = w.now
	if f, ok := t.lastCommitted(k.partition, k.op.Key); ok && found && f.entry.Timestamp == stamp {
		l, ends := t.lifetimes[f.entry.Op]
		if ends && float64(k.start-f.at) > float64(l.ttl)*(1+simDrift)+float64(simLate) {
			t.fail("a call at %v on %s got the value of %v, which was to live for %v", k.start, k.op.Key, f.at, l.ttl)
		}
	}
	if !t.hadStateDuring(k, found, stamp) {
		last, _ := t.lastCommitted(k.partition, k.op.Key)
		t.fail("invariant 14: a call from %v to %v on %s got found=%v stamp=%d; the last entry is of %v: %+v",
			k.start, w.now, k.op.Key, found, stamp, last.at, last.link)
	}
}

// hadStateDuring reports whether the call's key was in the given state (missing, or with that timestamp) at any time
// since the call began.
func (t *oracle) hadStateDuring(k *simCall, found bool, stamp partition.Timestamp) bool {
	for _, f := range slices.Backward(t.history[k.partition]) {
		if string(f.entry.Key) != string(k.op.Key) {
			continue
		}
		hasValue := f.entry.Kind == partition.EntryPut
		if hasValue == found && (!found || f.entry.Timestamp == stamp) {
			return true
		}
		if f.at < k.start { // all earlier states ended before the call began
			return false
		}
	}
	return !found
}

// checkMinInSync verifies that enough replicas were in sync for an acknowledged write (invariant 3). Call it only for
// responses that reach the client: an abandoned attempt may report a failed condition although a retry has written.
func (t *oracle) checkMinInSync(n *simNode, op *partition.Op) {
	at, written := t.ops[op.ID]
	row := n.core.m.Rows[partition.Of(op.Key, simPartitions)]
	if written && (op.Kind == partition.OpPut || op.Kind == partition.OpDelete) && len(row.InSync) < row.MinInSync {
		t.fail("invariant 3: operation %v, which is %v, was acknowledged with replicas on %v, %d are needed", op.ID, at, row.InSync, row.MinInSync)
	}
}

// checkWrite verifies a write's outcome against the committed history.
func (t *oracle) checkWrite(w *simulation, k *simCall, out partition.Outcome) {
	t.writes++
	for _, id := range k.ids {
		at, ok := t.ops[id]
		if !ok {
			continue
		}

		f := t.history[k.partition][at.Seq-1]
		t.lastWrite[k.partition] = w.now
		if f.at < k.start || f.entry.Kind == partition.EntryPut && out.Timestamp != f.entry.Timestamp || out.Failed || out.Sum != f.entry.Sum {
			t.fail("operation %v is %v, committed at %v, called at %v, but got %+v", id, at, f.at, k.start, out)
		}
		return
	}

	switch k.op.Kind {
	case partition.OpImport, partition.OpImportDelete, partition.OpRestore:
		return // importing a record that is not newer appends no entry
	case partition.OpSweep:
		return // sweeping a live value succeeds without an entry
	}
	if !out.Failed && k.op.Kind != partition.OpDelete {
		t.fail("operation %v of kind %d got %+v but is not in W", k.op.ID, k.op.Kind, out)
		return
	}

	t.checkRead(w, k, out.Existed, out.Timestamp)
	if k.op.Kind == partition.OpAdd {
		t.checkFailedAdd(k, out)
	}
}

// checkFailedAdd verifies that a failed add returns the counter value that it found.
func (t *oracle) checkFailedAdd(k *simCall, out partition.Outcome) {
	t.failedAdds++
	if !out.Existed {
		if out.Sum != 0 || out.NoNumber {
			t.fail("an add to the missing %s got %+v", k.op.Key, out)
		}
		return
	}
	for _, f := range slices.Backward(t.history[k.partition]) {
		if s := f.entry.State(); string(f.entry.Key) == string(k.op.Key) && s.Found && !s.Tombstone && s.Timestamp == out.Timestamp {
			c, _ := partition.ContentOf(s.Value)
			if n, err := c.Number(); n != out.Sum || out.NoNumber != (err != nil) {
				t.fail("an add to %s got %+v, it has %d, %v", k.op.Key, out, n, err)
			}
			return
		}
	}
	t.fail("an add to %s got %+v, which it never had", k.op.Key, out)
}

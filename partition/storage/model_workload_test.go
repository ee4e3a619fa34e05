package storage_test

import (
	"fmt"
	"maps"
	"slices"

	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// workload makes random changes to a store and to a model.
type workload struct {
	t        rapid.TB
	pick     func(n int) int // returns a random number in [0, n)
	store    *storage.Store
	model    model
	batch    *storage.Batch
	maxValue int
	clock    partition.Timestamp
	term     partition.Term
	// planned is called after a change is applied to the model and before it is applied to the store. durable says
	// whether it must survive a crash once the store's call has returned.
	planned func(durable bool)
}

func newWorkload(t rapid.TB, s *storage.Store, maxValue int, pick func(n int) int) *workload {
	w := &workload{
		t: t, pick: pick, store: s, batch: s.NewBatch(), maxValue: maxValue, term: 1, clock: 1000,
		planned: func(bool) {},
		model: model{
			replicas: map[storage.Generation]map[partition.ID]*modelReplica{},
			meta:     map[string]string{},
		},
	}
	for g := range storage.Generation(generations) {
		w.model.replicas[g] = map[partition.ID]*modelReplica{}
	}
	return w
}

// use continues with the reopened store.
func (w *workload) use(s *storage.Store) { w.store, w.batch = s, s.NewBatch() }

// step makes one random change. If the store returns an error, the model still has the change.
func (w *workload) step() error {
	switch g := storage.Generation(w.pick(generations)); w.pick(16) {
	case 0, 1, 2:
		return w.create(g, partition.ID(w.pick(4)))
	case 3:
		return w.drop()
	case 4:
		return w.setMeta()
	case 5:
		return w.move(g, storage.Generation(w.pick(generations)))
	case 6:
		switch w.pick(8) {
		case 0, 1:
			return w.dropGeneration(g)
		case 2:
			return w.clearOriginTimestamps(g)
		}
		fallthrough
	case 7, 8, 9:
		return w.transfer()
	default:
		return w.write()
	}
}

// all returns the replicas in a fixed order.
func (w *workload) all() (all []*modelReplica) {
	for g := range storage.Generation(generations) {
		for _, p := range slices.Sorted(maps.Keys(w.model.replicas[g])) {
			all = append(all, w.model.replicas[g][p])
		}
	}
	return all
}

func (w *workload) create(g storage.Generation, p partition.ID) error {
	if w.model.replicas[g][p] != nil {
		return nil
	}
	w.model.slots++
	w.model.replicas[g][p] = newModelReplica(w.model.slots)
	w.planned(false)
	slot, err := w.store.Create(g, p)
	if err == nil && slot != w.model.slots {
		w.t.Fatalf("created in slot %d, want %d", slot, w.model.slots)
	}
	return err
}

// commit commits and resets the workload's batch.
func (w *workload) commit() error {
	defer w.batch.Reset()
	if w.batch.Empty() {
		return nil
	}
	w.planned(true)
	return w.batch.Commit()
}

func (w *workload) write() error {
	all := w.all()
	for range 1 + w.pick(3) {
		if len(all) == 0 {
			break
		}
		c := all[w.pick(len(all))]
		for range w.pick(5) {
			e := w.entry(c.last())
			commit := partition.Seq(w.pick(int(c.last().Seq) + 1))
			w.batch.Append(c.slot, e, commit)
			c.appendEntry(e, commit)
		}
		if w.pick(3) == 0 {
			upto := partition.Seq(w.pick(int(c.last().Seq) + 1))
			w.batch.Trim(c.slot, upto)
			c.trim(upto)
		}
		if w.pick(4) == 0 {
			w.setMissing(c)
		}
	}
	return w.commit()
}

func (w *workload) setMissing(c *modelReplica) {
	c.missing = nil
	if w.pick(2) == 0 {
		c.missing = &partition.Missing{Everything: w.pick(2) == 0, After: partition.Seq(w.pick(10))}
		for range w.pick(3) {
			c.missing.Keys = append(c.missing.Keys, w.key())
		}
	}
	w.batch.SetMissing(c.slot, c.missing)
}

func (w *workload) key() []byte {
	return []byte{"abcd\x00\xff"[w.pick(6)], "abcd\x00\xff"[w.pick(6)]}[:1+w.pick(2)]
}

func (w *workload) value() []byte {
	v := make([]byte, w.pick(w.maxValue+1))
	x := uint64(w.pick(1 << 30))
	for i := range v { // noise that does not compress
		x = x*6364136223846793005 + 1442695040888963407
		v[i] = byte(x >> 56)
	}
	return v
}

func (w *workload) stamp() partition.Timestamp {
	w.clock += partition.Timestamp(1 + w.pick(3))
	return w.clock
}

func (w *workload) nextTerm(after partition.Term) partition.Term {
	w.term = max(w.term, after)
	if w.pick(4) == 0 {
		w.term++
	}
	return w.term
}

// entry returns a random entry that may follow last.
func (w *workload) entry(last partition.EntryID) *partition.Entry {
	e := &partition.Entry{LogRecord: partition.LogRecord{
		ID:             partition.EntryID{Term: w.nextTerm(last.Term), Seq: last.Seq + 1},
		Kind:           partition.EntryKind(1 + w.pick(3)),
		KeepsTimestamp: w.pick(4) == 0,
		Existed:        w.pick(2) == 0,
		Op:             partition.OpID{Node: partition.NodeID(w.pick(9)), Incarnation: 1, Counter: uint64(w.pick(1000))},
		Timestamp:      w.stamp(),
		Key:            w.key(),
	}}
	if e.Kind == partition.EntryPut {
		e.Value = w.value()
	}
	return e
}

func (w *workload) transfer() error {
	all := w.all()
	if len(all) == 0 {
		return nil
	}

	c := all[w.pick(len(all))]
	isNew := c.last().Seq == 0 && c.missing == nil && len(c.data) == 0
	h := &partition.TransferHead{Reset: isNew && w.pick(4) > 0}
	if h.Reset {
		if seq := partition.Seq(w.pick(20)); seq > 0 {
			h.After = partition.EntryID{Term: w.nextTerm(0), Seq: seq}
			h.Position.Terms = []partition.TermStart{{Term: h.After.Term, First: 1 + partition.Seq(w.pick(int(seq)))}}
		}
	} else {
		span := c.last().Seq - (c.start - 1)
		h.After = c.idAt(c.start - 1 + partition.Seq(w.pick(int(span)+1)))
		w.term++ // the new records must differ from the truncated ones
	}

	h.Position.Timestamp, h.Position.Commit, h.Position.Last = w.stamp(), h.After.Seq, h.After
	for range w.pick(4) {
		h.Records = append(h.Records, w.entry(h.Position.Last).LogRecord)
		h.Position.Last = h.Records[len(h.Records)-1].ID
	}
	w.batch.BeginTransfer(c.slot, h)
	c.beginTransfer(h)

	for range w.pick(4) {
		k := partition.KeyState{Key: w.key(), Found: w.pick(3) > 0}
		delete(c.data, string(k.Key))
		if k.Found {
			k.Record = partition.Record{Timestamp: w.stamp(), Tombstone: w.pick(3) == 0}
			if !k.Tombstone {
				k.Value = w.value()
			}
			c.data[string(k.Key)] = k.Record
		}
		w.batch.Put(c.slot, k)
	}

	w.setMissing(c)
	return w.commit()
}

func (w *workload) drop() error {
	for g := range storage.Generation(generations) {
		for _, p := range slices.Sorted(maps.Keys(w.model.replicas[g])) {
			if w.pick(8) == 0 {
				w.batch.Drop(g, p, w.model.replicas[g][p].slot)
				delete(w.model.replicas[g], p)
			}
		}
	}
	return w.commit()
}

func (w *workload) meta() map[string][]byte {
	change := map[string][]byte{}
	for _, name := range metaNames {
		switch w.pick(3) {
		case 0:
			change[name] = nil
			delete(w.model.meta, name)
		case 1:
			change[name] = fmt.Append([]byte{}, w.pick(1000))
			w.model.meta[name] = string(change[name])
		}
	}
	return change
}

func (w *workload) setMeta() error {
	change := w.meta()
	w.planned(len(change) > 0) // an empty change causes no fsync
	return w.store.SetMeta(change)
}

// move moves some complete replicas that the target generation does not have yet, and drops the others.
func (w *workload) move(from, to storage.Generation) error {
	if from == to {
		return nil
	}
	moves := map[partition.ID]partition.Origin{}
	had := len(w.model.replicas[from])
	for _, p := range slices.Sorted(maps.Keys(w.model.replicas[from])) {
		c := w.model.replicas[from][p]
		if c.missing == nil && w.model.replicas[to][p] == nil && w.pick(4) > 0 {
			moves[p] = partition.Origin{Cluster: partition.ClusterID(w.pick(3)), Timestamp: c.stamp}
			w.model.replicas[to][p] = c.moved(moves[p])
		}
	}
	w.model.replicas[from] = map[partition.ID]*modelReplica{}
	change := w.meta()
	w.planned(had+len(change) > 0)
	return w.store.MoveReplicas(from, to, moves, change)
}

func (w *workload) dropGeneration(g storage.Generation) error {
	had := len(w.model.replicas[g])
	w.model.replicas[g] = map[partition.ID]*modelReplica{}
	change := w.meta()
	w.planned(had+len(change) > 0)
	return w.store.DropGeneration(g, change)
}

func (w *workload) clearOriginTimestamps(g storage.Generation) error {
	changed, odd := false, func(p partition.ID) bool { return p%2 == 1 }
	for p, c := range w.model.replicas[g] {
		if odd(p) {
			changed = changed || c.origin.Timestamp != 0
			c.origin.Timestamp = 0
		}
	}
	w.planned(changed)
	return w.store.ClearOriginTimestamps(g, odd)
}

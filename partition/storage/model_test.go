package storage_test

import (
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// model is what a store should hold, kept in maps.
type model struct {
	copies map[storage.Generation]map[partition.ID]*modelCopy
	meta   map[string]string
	slots  storage.Slot // given so far
}

// modelCopy remembers every label since the copy began, trimmed or not.
type modelCopy struct {
	slot   storage.Slot
	origin partition.Origin

	base   partition.TermStart // term of the label before labels, and its first sequence
	before partition.Seq       // sequence of that label; 0: none
	labels []partition.EntryID
	start  partition.Seq // of the log

	log    map[partition.Seq]partition.LogRecord
	data   map[string]partition.Record
	stamp  partition.Stamp
	commit partition.Seq
	mark   *partition.Missing
}

func newModelCopy(slot storage.Slot) *modelCopy {
	return &modelCopy{
		slot: slot, start: 1,
		log: map[partition.Seq]partition.LogRecord{}, data: map[string]partition.Record{},
	}
}

func (c *modelCopy) last() partition.EntryID { return c.label(c.before + partition.Seq(len(c.labels))) }

func (c *modelCopy) label(seq partition.Seq) partition.EntryID {
	if seq == c.before {
		return partition.EntryID{Term: c.base.Term, Seq: seq}
	}
	return c.labels[seq-c.before-1]
}

// terms returns the terms from the one that covers start-1 on.
func (c *modelCopy) terms() []partition.TermStart {
	var all []partition.TermStart
	if c.before > 0 {
		all = append(all, c.base)
	}
	for _, l := range c.labels {
		if len(all) == 0 || all[len(all)-1].Term != l.Term {
			all = append(all, partition.TermStart{Term: l.Term, First: l.Seq})
		}
	}
	for len(all) > 1 && all[1].First < c.start {
		all = all[1:]
	}
	return all
}

func (c *modelCopy) position() partition.Position {
	return partition.Position{
		Last: c.last(), LogStart: c.start, Terms: c.terms(), Stamp: c.stamp, Commit: c.commit, Missing: c.mark,
	}
}

func (c *modelCopy) record(r partition.LogRecord) {
	c.labels = append(c.labels, r.ID)
	c.log[r.ID.Seq] = r
	if !r.Import {
		c.stamp = max(c.stamp, r.Stamp)
	}
}

func (c *modelCopy) entry(e *partition.Entry, commit partition.Seq) {
	c.record(e.LogRecord)
	c.commit = max(c.commit, commit)
	key := string(e.Key)
	switch e.Kind {
	case partition.EntryPut:
		c.data[key] = partition.Record{Stamp: e.Stamp, Value: e.Value}
	case partition.EntryTombstone:
		c.data[key] = partition.Record{Stamp: e.Stamp, Tombstone: true}
	case partition.EntryDelete:
		delete(c.data, key)
	}
}

func (c *modelCopy) trim(upto partition.Seq) {
	for ; c.start <= upto; c.start++ {
		delete(c.log, c.start)
	}
}

func (c *modelCopy) begin(h *partition.TransferHead) {
	if h.Reset {
		slot, origin := c.slot, c.origin
		*c = *newModelCopy(slot)
		c.origin, c.before, c.start = origin, h.After.Seq, h.After.Seq+1
		if h.After.Seq > 0 {
			c.base = h.Position.Terms[0]
		}
	}
	for seq := h.After.Seq + 1; seq <= c.last().Seq; seq++ {
		delete(c.log, seq)
	}
	c.labels = c.labels[:h.After.Seq-c.before]
	c.stamp = max(c.stamp, h.Position.Stamp)
	c.commit = max(min(c.commit, h.After.Seq), h.Position.Commit)
	for _, r := range h.Records {
		c.record(r)
	}
}

func (c *modelCopy) moved(origin partition.Origin) *modelCopy {
	m := newModelCopy(c.slot)
	last := c.last().Seq
	m.origin, m.data, m.stamp, m.commit = origin, c.data, c.stamp, last
	m.before, m.start = last, last+1
	m.base = partition.TermStart{First: 1}
	return m
}

// draw prints a copy.
func (c *modelCopy) draw(out *strings.Builder, g storage.Generation, p partition.ID) {
	fmt.Fprintf(out, "copy %d/%d slot %d origin %v %s\n", g, p, c.slot, c.origin, describe(c.position()))
	for _, key := range slices.Sorted(maps.Keys(c.data)) {
		drawKey(out, []byte(key), c.data[key])
	}
	for _, key := range slices.Sorted(maps.Keys(c.data)) {
		if c.data[key].Tombstone {
			fmt.Fprintf(out, "tombstone %x\n", key)
		}
	}
	for _, seq := range slices.Sorted(maps.Keys(c.log)) {
		fmt.Fprintln(out, c.log[seq])
	}
}

func drawKey(out *strings.Builder, key []byte, r partition.Record) {
	fmt.Fprintf(out, "%x: %d %t %d bytes %08x\n", key, r.Stamp, r.Tombstone, len(r.Value), crc32.ChecksumIEEE(r.Value))
}

// generations bounds those that the tests use, and metaNames the metadata.
const generations = 5

var metaNames = []string{"", "a", "generation"}

// drawCopies prints all copies of the model.
func (m *model) drawCopies() string {
	var out strings.Builder
	for g := range storage.Generation(generations) {
		for _, p := range slices.Sorted(maps.Keys(m.copies[g])) {
			m.copies[g][p].draw(&out, g, p)
		}
	}
	return out.String()
}

// draw prints everything that the model holds.
func (m *model) draw() string {
	var out strings.Builder
	for _, name := range metaNames {
		if v, found := m.meta[name]; found {
			fmt.Fprintf(&out, "meta %q: %q\n", name, v)
		}
	}
	return m.drawCopies() + out.String()
}

// drawCopies prints the copies in a directory, as a store or a view has them.
func drawCopies(t rapid.TB, from getter, directory map[storage.Generation][]storage.Replica) string {
	t.Helper()
	var out strings.Builder
	for g := range storage.Generation(generations) {
		for _, c := range directory[g] {
			fmt.Fprintf(&out, "copy %d/%d slot %d origin %v %s\n", g, c.Partition, c.Slot, c.Origin, describe(c.Position))
			err := from.Keys(c.Slot, nil, func(key []byte, r partition.Record) bool {
				r.Value = wholeValue(t, from, c.Slot, key, r)
				drawKey(&out, key, r)
				return true
			})
			if err != nil {
				t.Fatal(err)
			}
			err = from.Tombstones(c.Slot, nil, func(key []byte) bool {
				fmt.Fprintf(&out, "tombstone %x\n", key)
				return true
			})
			if err != nil {
				t.Fatal(err)
			}
			err = from.Log(c.Slot, 0, func(r partition.LogRecord) bool {
				fmt.Fprintln(&out, r)
				return true
			})
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	return out.String()
}

// draw prints everything that a store holds.
func draw(t rapid.TB, s *storage.Store) string {
	t.Helper()
	var out strings.Builder
	for _, name := range metaNames {
		v, found, err := s.Meta(name)
		if err != nil {
			t.Fatal(err)
		}
		if found {
			fmt.Fprintf(&out, "meta %q: %q\n", name, v)
		}
	}
	return drawCopies(t, s, directories(t, s)) + out.String()
}

func directories(t rapid.TB, s *storage.Store) map[storage.Generation][]storage.Replica {
	t.Helper()
	all := map[storage.Generation][]storage.Replica{}
	for g := range storage.Generation(generations) {
		copies, err := s.Replicas(g)
		if err != nil {
			t.Fatal(err)
		}
		all[g] = copies
	}
	return all
}

// workload makes random changes to a store and to a model.
type workload struct {
	t        rapid.TB
	pick     func(n int) int // a number below n
	store    *storage.Store
	model    model
	batch    *storage.Batch
	maxValue int
	clock    partition.Stamp
	term     partition.Term
	// planned is called once the model has a change and before the store is told
	// of it; durable: the change must survive once the store's call has returned.
	planned func(durable bool)
}

func newWorkload(t rapid.TB, s *storage.Store, maxValue int, pick func(n int) int) *workload {
	w := &workload{
		t: t, pick: pick, store: s, batch: s.NewBatch(), maxValue: maxValue, term: 1, clock: 1000,
		planned: func(bool) {},
		model: model{
			copies: map[storage.Generation]map[partition.ID]*modelCopy{},
			meta:   map[string]string{},
		},
	}
	for g := range storage.Generation(generations) {
		w.model.copies[g] = map[partition.ID]*modelCopy{}
	}
	return w
}

// use goes on with another opening of the same store.
func (w *workload) use(s *storage.Store) { w.store, w.batch = s, s.NewBatch() }

// step makes one change; an error is the store's, and the model has the change.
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
			return w.forgetStamps(g)
		}
		fallthrough
	case 7, 8, 9:
		return w.transfer()
	default:
		return w.write()
	}
}

// all returns the copies in a fixed order.
func (w *workload) all() (all []*modelCopy) {
	for g := range storage.Generation(generations) {
		for _, p := range slices.Sorted(maps.Keys(w.model.copies[g])) {
			all = append(all, w.model.copies[g][p])
		}
	}
	return all
}

func (w *workload) create(g storage.Generation, p partition.ID) error {
	if w.model.copies[g][p] != nil {
		return nil
	}
	w.model.slots++
	w.model.copies[g][p] = newModelCopy(w.model.slots)
	w.planned(false)
	slot, err := w.store.Create(g, p)
	if err == nil && slot != w.model.slots {
		w.t.Fatalf("created in slot %d, want %d", slot, w.model.slots)
	}
	return err
}

// commit commits the batch that fill made.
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
			c.entry(e, commit)
		}
		if w.pick(3) == 0 {
			upto := partition.Seq(w.pick(int(c.last().Seq) + 1))
			w.batch.Trim(c.slot, upto)
			c.trim(upto)
		}
		if w.pick(4) == 0 {
			w.mark(c)
		}
	}
	return w.commit()
}

func (w *workload) mark(c *modelCopy) {
	c.mark = nil
	if w.pick(2) == 0 {
		c.mark = &partition.Missing{Everything: w.pick(2) == 0, After: partition.Seq(w.pick(10))}
		for range w.pick(3) {
			c.mark.Keys = append(c.mark.Keys, w.key())
		}
	}
	w.batch.SetMissing(c.slot, c.mark)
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

func (w *workload) stamp() partition.Stamp {
	w.clock += partition.Stamp(1 + w.pick(3))
	return w.clock
}

func (w *workload) nextTerm(after partition.Term) partition.Term {
	w.term = max(w.term, after)
	if w.pick(4) == 0 {
		w.term++
	}
	return w.term
}

// entry returns one that may follow on last.
func (w *workload) entry(last partition.EntryID) *partition.Entry {
	e := &partition.Entry{LogRecord: partition.LogRecord{
		ID:      partition.EntryID{Term: w.nextTerm(last.Term), Seq: last.Seq + 1},
		Kind:    partition.EntryKind(1 + w.pick(3)),
		Import:  w.pick(4) == 0,
		Existed: w.pick(2) == 0,
		Op:      partition.OpID{Node: partition.NodeID(w.pick(9)), Incarnation: 1, Counter: uint64(w.pick(1000))},
		Stamp:   w.stamp(),
		Key:     w.key(),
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
	isNew := c.last().Seq == 0 && c.mark == nil && len(c.data) == 0
	h := &partition.TransferHead{Reset: isNew && w.pick(4) > 0}
	if h.Reset {
		if seq := partition.Seq(w.pick(20)); seq > 0 {
			h.After = partition.EntryID{Term: w.nextTerm(0), Seq: seq}
			h.Position.Terms = []partition.TermStart{{Term: h.After.Term, First: 1 + partition.Seq(w.pick(int(seq)))}}
		}
	} else {
		span := c.last().Seq - (c.start - 1)
		h.After = c.label(c.start - 1 + partition.Seq(w.pick(int(span)+1)))
		w.term++ // the records are not those that were cut
	}
	h.Position.Stamp, h.Position.Commit, h.Position.Last = w.stamp(), h.After.Seq, h.After
	for range w.pick(4) {
		h.Records = append(h.Records, w.entry(h.Position.Last).LogRecord)
		h.Position.Last = h.Records[len(h.Records)-1].ID
	}
	w.batch.Begin(c.slot, h)
	c.begin(h)
	for range w.pick(4) {
		k := partition.KeyState{Key: w.key(), Found: w.pick(3) > 0}
		delete(c.data, string(k.Key))
		if k.Found {
			k.Record = partition.Record{Stamp: w.stamp(), Tombstone: w.pick(3) == 0}
			if !k.Tombstone {
				k.Value = w.value()
			}
			c.data[string(k.Key)] = k.Record
		}
		w.batch.Put(c.slot, k)
	}
	w.mark(c)
	return w.commit()
}

func (w *workload) drop() error {
	for g := range storage.Generation(generations) {
		for _, p := range slices.Sorted(maps.Keys(w.model.copies[g])) {
			if w.pick(8) == 0 {
				w.batch.Drop(g, p, w.model.copies[g][p].slot)
				delete(w.model.copies[g], p)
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
	w.planned(len(change) > 0) // nothing to write makes nothing durable
	return w.store.SetMeta(change)
}

// move re-homes some whole copies that have no namesake and drops the others.
func (w *workload) move(from, to storage.Generation) error {
	if from == to {
		return nil
	}
	moves := map[partition.ID]partition.Origin{}
	had := len(w.model.copies[from])
	for _, p := range slices.Sorted(maps.Keys(w.model.copies[from])) {
		c := w.model.copies[from][p]
		if c.mark == nil && w.model.copies[to][p] == nil && w.pick(4) > 0 {
			moves[p] = partition.Origin{Cluster: partition.ClusterID(w.pick(3)), Stamp: c.stamp}
			w.model.copies[to][p] = c.moved(moves[p])
		}
	}
	w.model.copies[from] = map[partition.ID]*modelCopy{}
	change := w.meta()
	w.planned(had+len(change) > 0)
	return w.store.MoveReplicas(from, to, moves, change)
}

func (w *workload) dropGeneration(g storage.Generation) error {
	had := len(w.model.copies[g])
	w.model.copies[g] = map[partition.ID]*modelCopy{}
	change := w.meta()
	w.planned(had+len(change) > 0)
	return w.store.DropGeneration(g, change)
}

func (w *workload) forgetStamps(g storage.Generation) error {
	changed, odd := false, func(p partition.ID) bool { return p%2 == 1 }
	for p, c := range w.model.copies[g] {
		if odd(p) {
			changed = changed || c.origin.Stamp != 0
			c.origin.Stamp = 0
		}
	}
	w.planned(changed)
	return w.store.ForgetStamps(g, odd)
}

// Any sequence of changes leaves what the model says, with and without closing
// in between, and views stay what they were.
func TestTheStoreIsWhatTheModelSays(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		o := options(vfs.NewMem())
		kept := rapid.Bool().Draw(r, "on disk")
		if !kept {
			o = inMemory()
		}
		o.PieceBytes = 10 // every other value is larger
		open := func() *storage.Store {
			s, err := storage.Open(o)
			if err != nil {
				r.Fatal(err)
			}
			return s
		}
		w := newWorkload(r, open(), 20, func(n int) int { return rapid.IntRange(0, n-1).Draw(r, "pick") })
		old := oldViews{}
		r.Repeat(map[string]func(*rapid.T){
			"change": func(r *rapid.T) {
				if err := w.step(); err != nil {
					r.Fatal(err)
				}
			},
			"view": func(r *rapid.T) {
				old.close(r)
				old = viewAll(r, w)
			},
			"reopen": func(r *rapid.T) {
				if !kept {
					r.Skip("nothing is kept")
				}
				old.close(r)
				old = oldViews{}
				if err := w.store.Close(); err != nil {
					r.Fatal(err)
				}
				w.use(open())
			},
			"": func(r *rapid.T) {
				if got, want := draw(r, w.store), w.model.draw(); got != want {
					r.Fatalf("store holds\n%s\nwant\n%s", got, want)
				}
			},
		})
		old.close(r)
		if err := w.store.Close(); err != nil {
			r.Fatal(err)
		}
	})
}

// oldViews are views of all copies with the directory and the picture of when they
// were opened.
type oldViews struct {
	views     map[storage.Slot]*storage.View
	directory map[storage.Generation][]storage.Replica
	want      string
}

func viewAll(r *rapid.T, w *workload) oldViews {
	old := oldViews{map[storage.Slot]*storage.View{}, directories(r, w.store), w.model.drawCopies()}
	for _, copies := range old.directory {
		for _, c := range copies {
			old.views[c.Slot] = w.store.View(c.Slot)
		}
	}
	return old
}

// Get, Keys, Log and Tombstones are those of the slot's view.
func (o oldViews) Get(s storage.Slot, key []byte, most int) (partition.Record, bool, io.Closer, error) {
	return o.views[s].Get(s, key, most)
}

func (o oldViews) Keys(s storage.Slot, from []byte, f func([]byte, partition.Record) bool) error {
	return o.views[s].Keys(s, from, f)
}

func (o oldViews) Log(s storage.Slot, after partition.Seq, f func(partition.LogRecord) bool) error {
	return o.views[s].Log(s, after, f)
}

func (o oldViews) Tombstones(s storage.Slot, after []byte, f func([]byte) bool) error {
	return o.views[s].Tombstones(s, after, f)
}

// close checks the views and closes them.
func (o oldViews) close(r *rapid.T) {
	for _, copies := range o.directory {
		for i := range copies {
			pos, err := o.views[copies[i].Slot].Position(copies[i].Slot)
			if err != nil {
				r.Fatal(err)
			}
			copies[i].Position = pos
		}
	}
	if got := drawCopies(r, o, o.directory); got != o.want {
		r.Fatalf("views show\n%s\nwant\n%s", got, o.want)
	}
	for _, v := range o.views {
		if err := v.Close(); err != nil {
			r.Fatal(err)
		}
	}
}

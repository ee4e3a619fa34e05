package storage_test

import (
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/tests/soak"
)

// model is the reference implementation of a store, on Go's maps.
type model struct {
	replicas map[storage.Generation]map[partition.ID]*modelReplica
	meta     map[string]string
	slots    storage.Slot // the last slot assigned
}

// modelReplica remembers the ID of every entry since the replica was created, trimmed or not.
type modelReplica struct {
	slot   storage.Slot
	origin partition.Origin

	base   partition.TermStart // term of the entry before ids, and that term's first sequence
	before partition.Seq       // sequence of the entry before ids; 0 if there is none
	ids    []partition.EntryID
	start  partition.Seq // first sequence in the log

	log     map[partition.Seq]partition.LogRecord
	data    map[string]partition.Record
	stamp   partition.Timestamp
	commit  partition.Seq
	missing *partition.Missing
}

func newModelReplica(slot storage.Slot) *modelReplica {
	return &modelReplica{
		slot: slot, start: 1,
		log: map[partition.Seq]partition.LogRecord{}, data: map[string]partition.Record{},
	}
}

func (c *modelReplica) last() partition.EntryID { return c.idAt(c.before + partition.Seq(len(c.ids))) }

func (c *modelReplica) idAt(seq partition.Seq) partition.EntryID {
	if seq == c.before {
		return partition.EntryID{Term: c.base.Term, Seq: seq}
	}
	return c.ids[seq-c.before-1]
}

// terms returns the log's terms, starting with the term of entry start-1.
func (c *modelReplica) terms() []partition.TermStart {
	var all []partition.TermStart
	if c.before > 0 {
		all = append(all, c.base)
	}
	for _, id := range c.ids {
		if len(all) == 0 || all[len(all)-1].Term != id.Term {
			all = append(all, partition.TermStart{Term: id.Term, First: id.Seq})
		}
	}
	for len(all) > 1 && all[1].First < c.start {
		all = all[1:]
	}
	return all
}

func (c *modelReplica) position() partition.Position {
	return partition.Position{
		Last: c.last(), LogStart: c.start, Terms: c.terms(), Timestamp: c.stamp, Commit: c.commit, Missing: c.missing,
	}
}

func (c *modelReplica) appendRecord(r partition.LogRecord) {
	c.ids = append(c.ids, r.ID)
	c.log[r.ID.Seq] = r
	if !r.KeepsTimestamp {
		c.stamp = max(c.stamp, r.Timestamp)
	}
}

func (c *modelReplica) appendEntry(e *partition.Entry, commit partition.Seq) {
	c.appendRecord(e.LogRecord)
	c.commit = max(c.commit, commit)
	key := string(e.Key)
	switch e.Kind {
	case partition.EntryPut:
		c.data[key] = partition.Record{Timestamp: e.Timestamp, Value: e.Value}
	case partition.EntryTombstone:
		c.data[key] = partition.Record{Timestamp: e.Timestamp, Tombstone: true}
	case partition.EntryDelete:
		delete(c.data, key)
	}
}

func (c *modelReplica) trim(upto partition.Seq) {
	for ; c.start <= upto; c.start++ {
		delete(c.log, c.start)
	}
}

func (c *modelReplica) beginTransfer(h *partition.TransferHead) {
	if h.Reset {
		slot, origin := c.slot, c.origin
		*c = *newModelReplica(slot)
		c.origin, c.before, c.start = origin, h.After.Seq, h.After.Seq+1
		if h.After.Seq > 0 {
			c.base = h.Position.Terms[0]
		}
	}
	for seq := h.After.Seq + 1; seq <= c.last().Seq; seq++ {
		delete(c.log, seq)
	}
	c.ids = c.ids[:h.After.Seq-c.before]
	c.stamp = max(c.stamp, h.Position.Timestamp)
	c.commit = max(min(c.commit, h.After.Seq), h.Position.Commit)
	for _, r := range h.Records {
		c.appendRecord(r)
	}
}

func (c *modelReplica) moved(origin partition.Origin) *modelReplica {
	m := newModelReplica(c.slot)
	last := c.last().Seq
	m.origin, m.data, m.stamp, m.commit = origin, c.data, c.stamp, last
	m.before, m.start = last, last+1
	m.base = partition.TermStart{First: 1}
	return m
}

func (c *modelReplica) dump(out *strings.Builder, g storage.Generation, p partition.ID) {
	fmt.Fprintf(out, "replica %d/%d slot %d origin %v %s\n", g, p, c.slot, c.origin, describe(c.position()))
	for _, key := range slices.Sorted(maps.Keys(c.data)) {
		dumpKey(out, []byte(key), c.data[key])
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

func dumpKey(out *strings.Builder, key []byte, r partition.Record) {
	fmt.Fprintf(out, "%x: %d %t %d bytes %08x\n", key, r.Timestamp, r.Tombstone, len(r.Value), crc32.ChecksumIEEE(r.Value))
}

// generations is the number of generations that the model uses. It uses only the metadata in metaNames.
const generations = 5

var metaNames = []string{"", "a", "generation"}

func (m *model) dumpReplicas() string {
	var out strings.Builder
	for g := range storage.Generation(generations) {
		for _, p := range slices.Sorted(maps.Keys(m.replicas[g])) {
			m.replicas[g][p].dump(&out, g, p)
		}
	}
	return out.String()
}

// dump prints everything that the model holds.
func (m *model) dump() string {
	var out strings.Builder
	for _, name := range metaNames {
		if v, found := m.meta[name]; found {
			fmt.Fprintf(&out, "meta %q: %q\n", name, v)
		}
	}
	return m.dumpReplicas() + out.String()
}

// dumpReplicas prints the replicas in a catalog, as read from a store or from views.
func dumpReplicas(t rapid.TB, from replicaReader, catalog map[storage.Generation][]storage.Replica) string {
	t.Helper()
	var out strings.Builder
	for g := range storage.Generation(generations) {
		for _, c := range catalog[g] {
			fmt.Fprintf(&out, "replica %d/%d slot %d origin %v %s\n", g, c.Partition, c.Slot, c.Origin, describe(c.Position))
			err := from.Keys(c.Slot, nil, func(key []byte, r partition.Record) bool {
				r.Value = fullValue(t, from, c.Slot, key, r)
				dumpKey(&out, key, r)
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

// dumpStore prints everything that a store holds.
func dumpStore(t rapid.TB, s *storage.Store) string {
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
	return dumpReplicas(t, s, catalogs(t, s)) + out.String()
}

func catalogs(t rapid.TB, s *storage.Store) map[storage.Generation][]storage.Replica {
	t.Helper()
	all := map[storage.Generation][]storage.Replica{}
	for g := range storage.Generation(generations) {
		replicas, err := s.Replicas(g)
		if err != nil {
			t.Fatal(err)
		}
		all[g] = replicas
	}
	return all
}

// After any sequence of changes and restarts the store equals the model, and each view equals the model as of its
// creation.
func TestStoreMatchesModel(t *testing.T) {
	soak.Check(t, func(r *rapid.T) {
		o := options(vfs.NewMem())
		onDisk := rapid.Bool().Draw(r, "on disk")
		if !onDisk {
			o = inMemory()
		}
		o.SegmentBytes = 10 // about half of the values need several segments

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
				if !onDisk {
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
				if got, want := dumpStore(r, w.store), w.model.dump(); got != want {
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

// oldViews holds a view of each replica, with the catalog and the model's dump from when they were opened.
type oldViews struct {
	views   map[storage.Slot]*storage.View
	catalog map[storage.Generation][]storage.Replica
	want    string
}

func viewAll(r *rapid.T, w *workload) oldViews {
	old := oldViews{map[storage.Slot]*storage.View{}, catalogs(r, w.store), w.model.dumpReplicas()}
	for _, replicas := range old.catalog {
		for _, c := range replicas {
			old.views[c.Slot] = w.store.View(c.Slot)
		}
	}
	return old
}

// Get, Keys, Log and Tombstones delegate to the slot's view.
func (o oldViews) Get(s storage.Slot, key []byte, maxValueLen int) (partition.Record, bool, io.Closer, error) {
	return o.views[s].Get(s, key, maxValueLen)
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

// expectLastEntries checks View.LastEntry against pos, for sequences before, within and after the log.
func expectLastEntries(r *rapid.T, view *storage.View, s storage.Slot, pos partition.Position) {
	for _, upTo := range []partition.Seq{0, pos.LogStart - 1, pos.LogStart, (pos.LogStart + pos.Last.Seq) / 2, pos.Last.Seq, math.MaxUint64} {
		want, _ := pos.IDAt(min(max(upTo, pos.LogStart-1), pos.Last.Seq))
		got, isComplete, err := view.LastEntry(s, upTo)
		if err != nil || got != want || isComplete != (pos.Missing == nil) {
			r.Fatalf("the last entry up to %d is %s, complete: %t, %v; want %s of %+v", upTo, got, isComplete, err, want, pos)
		}
	}
}

// close checks the views and closes them.
func (o oldViews) close(r *rapid.T) {
	for _, replicas := range o.catalog {
		for i := range replicas {
			pos, err := o.views[replicas[i].Slot].Position(replicas[i].Slot)
			if err != nil {
				r.Fatal(err)
			}
			replicas[i].Position = pos
			expectLastEntries(r, o.views[replicas[i].Slot], replicas[i].Slot, pos)
		}
	}
	if got := dumpReplicas(r, o, o.catalog); got != o.want {
		r.Fatalf("views show\n%s\nwant\n%s", got, o.want)
	}
	for _, v := range o.views {
		if err := v.Close(); err != nil {
			r.Fatal(err)
		}
	}
}

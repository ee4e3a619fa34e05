package storage_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/soak"
)

// indexWorkload changes a store at random, and knows which keys its index must have.
type indexWorkload struct {
	t          *testing.T
	rng        *rand.Rand
	store      *storage.Store
	generation storage.Generation
	slots      [4]storage.Slot // by partition; 0: no replica
	former     storage.Slot    // a replica of another generation, with the same keys
	values     map[string]bool // the keys that have one, and whether it expires
}

func (w *indexWorkload) key() string {
	key := make([]byte, 1+w.rng.IntN(3))
	for i := range key {
		key[i] = "\x00ab\xff"[w.rng.IntN(4)]
	}
	return string(key)
}

func (w *indexWorkload) partitionOf(key string) partition.ID {
	return partition.Of([]byte(key), len(w.slots))
}

func (w *indexWorkload) write(b *storage.Batch) {
	key := w.key()
	p := w.partitionOf(key)
	if w.slots[p] == 0 {
		w.slots[p] = create(w.t, w.store, w.generation, p)
	}
	state := partition.KeyState{Key: []byte(key), Found: w.rng.IntN(4) > 0}
	state.Tombstone = state.Found && w.rng.IntN(6) == 0
	hasValue := state.Found && !state.Tombstone
	if hasValue && w.rng.IntN(200) == 0 {
		state.Value = make([]byte, storage.SegmentBytes+1)
	}
	slot := w.slots[p]
	switch kind := w.rng.IntN(10); {
	case kind == 0:
		slot = w.former
	case kind == 1:
		state.Key = []byte(txn.ReceiptPrefix + key)
	case hasValue:
		state.Expires = partition.Time(w.rng.IntN(2))
		w.values[key] = state.Expires != 0
	default:
		delete(w.values, key)
	}
	b.Put(slot, state)
}

// change commits some writes and, now and then, the drop of a replica.
func (w *indexWorkload) change() {
	commit(w.t, w.store, func(b *storage.Batch) {
		for range w.rng.IntN(30) {
			w.write(b)
		}
		p := partition.ID(w.rng.IntN(len(w.slots)))
		if w.rng.IntN(12) == 0 && w.slots[p] != 0 {
			b.Drop(w.generation, p, w.slots[p])
			w.slots[p] = 0
			maps.DeleteFunc(w.values, func(key string, _ bool) bool { return w.partitionOf(key) == p })
		}
	})
}

// loseIndex drops the index, or moves the replicas to the next generation as a leave does. Writes go on without it.
func (w *indexWorkload) loseIndex() {
	if w.rng.IntN(2) == 0 {
		must(w.t, w.store.DropIndex(w.t.Context()))
	} else {
		moves := make(map[partition.ID]partition.Origin)
		for p, slot := range w.slots {
			if slot != 0 {
				moves[partition.ID(p)] = partition.Origin{}
			}
		}
		must(w.t, w.store.MoveReplicas(w.generation, w.generation+1, moves, nil))
		w.generation++
	}
	if w.store.Index().Exists {
		w.t.Fatal("the index is still there")
	}
	for range 5 {
		w.change()
	}
}

// check compares a range of a store's index with the model. Only an unswept index may have entries of dropped replicas.
func (w *indexWorkload) check(s *storage.Store, from string, to []byte) {
	w.t.Helper()
	var got, want []string
	err := s.IndexedKeys(w.generation, []byte(from), to, storage.Ascending, func(key []byte, slot storage.Slot, mayExpire bool) bool {
		if slices.Contains(w.slots[:], slot) || !s.Index().NeedsSweep {
			got = append(got, fmt.Sprintf("%q in %d %t", key, slot, mayExpire))
		}
		return true
	})
	if errors.Is(err, storage.ErrNoIndex) && !s.Index().IsBuilt {
		return
	}
	for _, key := range slices.Sorted(maps.Keys(w.values)) {
		if key >= from && (to == nil || key < string(to)) {
			want = append(want, fmt.Sprintf("%q in %d %t", key, w.slots[w.partitionOf(key)], w.values[key]))
		}
	}
	if err != nil || !slices.Equal(got, want) {
		w.t.Fatalf("from %q to %q the index has\n%v, %v, want\n%v", from, to, got, err, want)
	}
}

// checkCrash opens what a power loss would leave now, and finishes the build and the sweeps there.
func (w *indexWorkload) checkCrash(fs *vfs.MemFS) {
	w.t.Helper()
	if w.rng.IntN(2) == 0 { // otherwise the crash may undo the last step
		must(w.t, w.store.SetMeta(map[string][]byte{"sync": nil}))
	}
	s := openNoCleanup(w.t, fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: w.rng.IntN(101), RNG: w.rng}))
	defer closeStore(w.t, s)
	w.check(s, "", nil)
	finishIndex(w.t, s)
	w.check(s, "", nil)
}

// Writes and drops come between the parts of each step of the build and the sweeps. On disk, a crash follows each step.
func TestIndexMatchesModel(t *testing.T) {
	run := func(t *testing.T, rng *rand.Rand, o storage.Options, builds int) {
		s, err := storage.Open(o)
		must(t, err)
		defer closeStore(t, s)
		w := &indexWorkload{t: t, rng: rng, store: s, generation: 2, former: create(t, s, 1, 0), values: make(map[string]bool)}
		for range builds {
			w.loseIndex()
			must(t, s.CreateIndex(w.generation))
			for range 20 {
				w.change()
				must(t, s.AdvanceIndexAround(1+rng.IntN(1500), w.change))
				w.check(s, "", nil)
				w.check(s, w.key(), []byte(w.key()))
				if fs, ok := o.FS.(*vfs.MemFS); ok {
					w.checkCrash(fs)
				}
			}
			finishIndex(t, s)
			w.check(s, "", nil)
		}
	}
	forEachSeed(t, func(t *testing.T, rng *rand.Rand) {
		run(t, rng, inMemory(), soak.Size(10, 50))
		run(t, rng, options(crashableFS(t)), soak.Size(1, 2))
	})
}

package memory

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pipelinedht/tests/soak"

	"pgregory.net/rapid"
)

// After any sequence of operations a map equals Go's own map, its snapshots are unchanged, and its trees keep their
// invariants.
func TestMapMatchesModel(t *testing.T) {
	soak.Check(t, func(r *rapid.T) {
		w := &mapMachine{arena: new(Arena), model: map[string]string{}, keys: rapid.SampledFrom([]int{10, 300, 5000}).Draw(r, "keys")}
		w.m = New(w.arena)
		r.Repeat(rapid.StateMachineActions(w))
		for len(w.snapshots) > 0 {
			w.closeSnapshot(r, 0)
		}
		w.m.Lock()
		w.m.DeleteRange(nil, nil)
		w.m.Unlock()
		w.arena.freeWG.Wait()
		if n := w.arena.Bytes(); n != 0 || !w.m.Empty() {
			r.Fatalf("an empty map has %d bytes of records", n)
		}
		w.arena.Close()
		if n := w.arena.ResidentBytes(); n != 0 {
			r.Fatalf("a closed arena has %d bytes of memory", n)
		}
	})
}

// mapMachine is the state machine for rapid: a map and its model.
type mapMachine struct {
	arena     *Arena
	m         *Map
	model     map[string]string
	keys      int // size of the key space
	snapshots []modelSnapshot
}

// modelSnapshot is a snapshot and its expected content.
type modelSnapshot struct {
	*Snapshot
	model map[string]string
}

func (w *mapMachine) key(r *rapid.T) []byte {
	n := rapid.IntRange(0, w.keys).Draw(r, "key")
	if n == 0 {
		return nil
	}
	return keyOf(n)
}

// keyOf returns the nth key. Some keys share a prefix, and every shard gets some.
func keyOf(n int) []byte {
	return fmt.Appendf(nil, "%c%s%d", n%9, strings.Repeat("abc", n%7*n%5), n)
}

func (w *mapMachine) set(r *rapid.T, key, val []byte) {
	if err := w.m.Set(key, val); err != nil {
		r.Fatal(err)
	}
	w.model[string(key)] = string(val)
}

// Set sets one key, now and then to something large.
func (w *mapMachine) Set(r *rapid.T) {
	maxLen := rapid.SampledFrom([]int{20, 500, 70_000}).Draw(r, "maxLen")
	val := bytes.Repeat([]byte{rapid.Byte().Draw(r, "byte")}, rapid.IntRange(0, maxLen).Draw(r, "bytes"))
	w.m.Lock()
	defer w.m.Unlock()
	w.set(r, w.key(r), val)
}

// SetMany sets many keys, which come in ascending order or not.
func (w *mapMachine) SetMany(r *rapid.T) {
	n, step := rapid.IntRange(1, w.keys).Draw(r, "n"), rapid.SampledFrom([]int{1, 7919}).Draw(r, "step")
	w.m.Lock()
	defer w.m.Unlock()
	for i := range n {
		key := fmt.Appendf(nil, "abc%06d", i*step%w.keys)
		if step > 1 {
			key = keyOf(i)
		}
		w.set(r, key, key)
	}
}

func (w *mapMachine) Delete(r *rapid.T) {
	key := w.key(r)
	w.m.Lock()
	defer w.m.Unlock()
	w.m.Delete(key)
	delete(w.model, string(key))
}

func (w *mapMachine) DeleteRange(r *rapid.T) {
	lower, upper := w.key(r), w.key(r)
	w.m.Lock()
	defer w.m.Unlock()
	w.m.DeleteRange(lower, upper)
	maps.DeleteFunc(w.model, func(k, _ string) bool { return within(k, lower, upper) })
}

func within(k string, lower, upper []byte) bool {
	return k >= string(lower) && (upper == nil || k < string(upper))
}

// Defragment marks all chunks with a free slot as sparse, and moves their records.
func (w *mapMachine) Defragment(r *rapid.T) {
	w.arena.mu.Lock()
	for i, chunks := range w.arena.partial {
		for _, c := range chunks {
			c.sparse.Store(true)
		}
		w.arena.partial[i] = nil
	}
	w.arena.mu.Unlock()
	defragmentAll(r, w.m)
}

func defragmentAll(t interface{ Fatal(...any) }, m *Map) {
	for next := []byte{}; next != nil; {
		var err error
		if next, err = m.Defragment(next); err != nil {
			t.Fatal(err)
		}
	}
}

func (w *mapMachine) Snapshot(r *rapid.T) {
	w.snapshots = append(w.snapshots, modelSnapshot{w.m.Snapshot(), maps.Clone(w.model)})
}

func (w *mapMachine) CloseSnapshot(r *rapid.T) {
	if len(w.snapshots) == 0 {
		r.Skip("none is open")
	}
	w.closeSnapshot(r, rapid.IntRange(0, len(w.snapshots)-1).Draw(r, "snapshot"))
}

func (w *mapMachine) closeSnapshot(r *rapid.T, i int) {
	s := w.snapshots[i]
	s.check(r, nil, nil)
	s.check(r, w.key(r), w.key(r))
	for k, v := range s.model {
		if got, found := s.Get([]byte(k)); !found || string(got) != v {
			r.Fatalf("snapshot has %q %t for %q, want %q", got, found, k, v)
		}
	}
	s.Close()
	w.snapshots = slices.Delete(w.snapshots, i, i+1)
}

// check compares the part of a snapshot between two keys with the model.
func (s modelSnapshot) check(r *rapid.T, lower, upper []byte) {
	var want []string
	for _, k := range slices.Sorted(maps.Keys(s.model)) {
		if within(k, lower, upper) {
			want = append(want, k)
		}
	}

	walk := s.Ascend
	if rapid.Bool().Draw(r, "descending") {
		walk = s.Descend
		slices.Reverse(want)
	}
	walk(lower, upper, func(key, val []byte) bool {
		if len(want) == 0 || string(key) != want[0] || string(val) != s.model[want[0]] {
			r.Fatalf("from %q to %q: %q has %d bytes, want of %.3q", lower, upper, key, len(val), want)
		}
		want = want[1:]
		return true
	})
	if len(want) > 0 {
		r.Fatalf("from %q to %q: %.3q are missing", lower, upper, want)
	}
}

// Check compares the map with the model, and checks the invariants of its trees.
func (w *mapMachine) Check(r *rapid.T) {
	key := w.key(r)
	val, closer := w.m.Get(key)
	if want, there := w.model[string(key)]; (closer != nil) != there || string(val) != want {
		r.Fatalf("%q has %d bytes, %t, want %d, %t", key, len(val), closer != nil, len(want), there)
	}
	if closer != nil {
		closer.Close()
	}
	s := modelSnapshot{w.m.Snapshot(), w.model}
	defer s.Close()
	s.check(r, nil, nil)
	for i := range s.shards {
		if t := &s.shards[i]; t.root != nil {
			t.check(r, t.root)
		}
	}
}

// check checks the invariants of the subtree n, and returns its depth.
func (t *tree) check(r *rapid.T, n *node) int {
	if len(n.refs) == 0 || len(n.refs) > maxFanout || n.children != nil && len(n.children) != len(n.refs) {
		r.Fatalf("a node with %d records and %d children", len(n.refs), len(n.children))
	}
	for i, rec := range n.refs {
		key := t.arena.key(rec)
		if !bytes.HasPrefix(key, n.prefix) || n.heads[i] != headOf(key[len(n.prefix):]) {
			r.Fatalf("%q in a node of %q has head %08x", key, n.prefix, n.heads[i])
		}
	}
	depth := 0
	for i, child := range n.children {
		if child.refs[0] != n.refs[i] {
			r.Fatalf("a child that begins with %q instead of %q", t.arena.key(child.refs[0]), t.arena.key(n.refs[i]))
		}
		if d := t.check(r, child); i > 0 && d != depth {
			r.Fatalf("children of depth %d and %d", depth, d)
		} else {
			depth = d
		}
	}
	return depth + 1
}

func TestReverseScanVisitsEveryKeyAcrossBatches(t *testing.T) {
	var arena Arena
	defer arena.Close()
	m := New(&arena)
	m.Lock()
	for i := range byte(250) {
		if err := m.Set([]byte{i}); err != nil {
			t.Fatal(err)
		}
	}
	m.Unlock()

	last := byte(200)
	m.Descend([]byte{3}, []byte{last}, func(key, _ []byte) bool {
		last--
		if key[0] != last {
			t.Fatalf("got the key %d, want %d", key[0], last)
		}
		return true
	})
	if last != 3 {
		t.Errorf("the last key is %d, want 3", last)
	}
}

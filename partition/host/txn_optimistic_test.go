package host

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// withLookWorld runs a test on two nodes that lead a partition each. The key "brief" expires in a minute.
func withLookWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 2, replicas: 2, nodes: 2})
		defer w.close()
		w.shared.place(func(p int) []id { return []id{id(1 + p), id(2 - p)} })
		w.waitUntilPlaced(10 * time.Second)

		w.put(1, "a", "1")
		w.put(1, "b", "2")
		w.mustWrite(partition.Op{Kind: partition.OpPut, Key: []byte("brief"), Value: []byte("3"), TTL: time.Minute})
		test(w)
	})
}

func (w *world) mustWrite(op partition.Op) partition.Outcome {
	w.t.Helper()
	out, _, err := w.node(1).Write(w.t.Context(), op)
	if err != nil || out.Failed {
		w.t.Fatalf("write %s: %+v, %v", op.Key, out, err)
	}
	return out
}

func getLines(keys ...string) (lines []txn.Operation) {
	for _, key := range keys {
		lines = append(lines, txn.Operation{Op: partition.Op{Key: []byte(key)}, Get: true})
	}
	return lines
}

// With an idempotency key, the same operations take locks, which gives the response to compare with.
func TestOptimisticReadWritesNothingAndMatchesLockedRead(t *testing.T) {
	check := func(key string, exists bool) txn.Operation {
		return txn.Operation{Op: partition.Op{Key: []byte(key), Condition: partition.Condition{IfPresent: exists, IfAbsent: !exists}}}
	}
	failedGet := check("brief", false)
	failedGet.Get = true

	withLookWorld(t, func(w *world) {
		w.put(1, "large", strings.Repeat("x", txn.MaxValueBytes-1))
		w.put(1, "huge", strings.Repeat("x", txn.MaxValueBytes+1))
		entries := func() int64 { return w.node(1).Status().Totals.EntriesSent + w.node(2).Status().Totals.EntriesSent }

		for name, lines := range map[string][]txn.Operation{
			"gets":           getLines("b", "missing", "brief", "a"),
			"checks":         {check("huge", true), check("brief", true), check("missing", false)},
			"failed lines":   append(getLines("b"), check("a", false), failedGet, check("missing", true)),
			"at the limit":   getLines("a", "large"),
			"over the limit": getLines("a", "b", "brief", "large"),
			"one over it":    getLines("a", "huge"),
		} {
			want, wantErr := w.node(1).Transact(w.t.Context(), &txn.Request{Operations: lines, IdempotencyKey: name})
			for _, via := range []id{1, 2} {
				before := entries()
				got, err := w.node(via).Transact(w.t.Context(), &txn.Request{Operations: lines})
				if !errors.Is(err, wantErr) || got.Committed != want.Committed || !slices.EqualFunc(got.Results, want.Results, isSameResult) {
					w.t.Errorf("%s through %d: got %.500s, %v; want %.500s, %v", name, via, fmt.Sprint(got), err, fmt.Sprint(want), wantErr)
				}
				if err == nil && (entries() != before || !got.Unlocked) {
					w.t.Errorf("%s through %d has made %d entries; unlocked: %v", name, via, entries()-before, got.Unlocked)
				}
			}
		}
	})
}

func isSameResult(a, b txn.Result) bool {
	isSameTTL := (a.TTL - b.TTL).Abs() < time.Second
	a.TTL = b.TTL
	return isSameTTL && a.Outcome == b.Outcome && a.Expires == b.Expires && bytes.Equal(a.Value, b.Value)
}

// interruptedLooks forces a validation round by knowing no commits, and calls between before that round.
type interruptedLooks struct {
	txn.Cluster
	between func()
}

func (interruptedLooks) KnownCommit(partition.ID) txn.KnownCommit { return txn.KnownCommit{} }

func (c interruptedLooks) ReadOptimistically(looks []txn.OptimisticRead) {
	if !looks[0].IsFirst() {
		c.between()
	}
	c.Cluster.ReadOptimistically(looks)
}

func TestOptimisticReadDetectsWritesThatKeepTheVersion(t *testing.T) {
	for name, c := range map[string]struct {
		between  func(w *world)
		unlocked bool
	}{
		"another key is written": {func(w *world) { w.put(1, "other", "v") }, true},
		"another reader locks":   {func(w *world) { w.lock(1, getLines("b")[0]) }, true},
		"a key comes and goes": {between: func(w *world) {
			w.put(1, "missing", "v")
			w.del(1, "missing")
		}},
		"a renewal": {between: func(w *world) {
			w.mustWrite(partition.Op{Kind: partition.OpRenew, Key: []byte("brief"), TTL: time.Hour})
		}},
		"a version is restored": {between: func(w *world) {
			old, _ := w.node(1).Get(w.t.Context(), []byte("a"), 0)
			w.del(1, "a")
			w.mustWrite(partition.Op{Kind: partition.OpRestore, Key: []byte("a"), Value: []byte("1"), Timestamp: old.Record.Timestamp})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withLookWorld(t, func(w *world) {
				s, err := w.node(1).NewSession(w.t.Context())
				if err != nil {
					w.t.Fatal(err)
				}

				resp, err := txn.Execute(interruptedLooks{s, func() { c.between(w) }}, &txn.Request{Operations: getLines("a", "b", "brief", "missing")})
				if err != nil || !resp.Committed || resp.Unlocked != c.unlocked {
					w.t.Errorf("got %+v, %v; want unlocked: %v", resp, err, c.unlocked)
				}
			})
		})
	}
}

// The expirer may be far behind, so an optimistic read must check the expiry itself.
func TestOptimisticReadOmitsExpiredValue(t *testing.T) {
	exists := txn.Operation{Op: partition.Op{Key: []byte("fleeting"), Condition: partition.Condition{IfPresent: true}}}
	for name, line := range map[string]txn.Operation{"get": getLines("fleeting")[0], "check": exists} {
		t.Run(name, func(t *testing.T) {
			withLookWorld(t, func(w *world) {
				for _, via := range []id{1, 2} {
					const ttl = 20 * time.Millisecond
					w.putWithTTL(1, "fleeting", "v", ttl)
					time.Sleep(ttl)

					resp, err := w.node(via).Transact(w.t.Context(), &txn.Request{Operations: append(getLines("a"), line)})
					if err != nil || resp.Results[1].Existed {
						w.t.Errorf("through %d: got %+v, %v", via, resp, err)
					}
				}
			})
		})
	}
}

// keyIn returns a key of a partition.
func (w *world) keyIn(p partition.ID) string {
	key := "k"
	for w.partitionOf(key) != p {
		key += "k"
	}
	return key
}

// slowFirstLook calls between after a request's very first look, and before those at its other keys.
type slowFirstLook struct {
	txn.Cluster
	between func()
}

func (c *slowFirstLook) ReadOptimistically(looks []txn.OptimisticRead) {
	if c.between != nil {
		c.Cluster.ReadOptimistically(looks[:1])
		c.between()
		c.between = nil
		looks = looks[1:]
	}
	c.Cluster.ReadOptimistically(looks)
}

// A transaction changes two keys after a reader has read the first. That key's primary, node 1, then forgets the write
// or never learns of it.
func TestOptimisticReadStaysAtomicWhenPrimaryChanges(t *testing.T) {
	place := func(w *world, first ...id) {
		w.shared.place(func(p int) []id { return [][]id{first, {2, 3, 4}}[p] })
		w.waitUntilPlaced(10 * time.Second)
	}

	for name, c := range map[string]struct {
		coordinator id
		disturb     func(w *world, write func())
	}{
		"it deletes its replica": {2, func(w *world, write func()) {
			place(w, 2, 3, 4)
			w.wait(10*time.Second, "the replica is deleted", func() bool { return len(w.replicas(1)) == 0 })
			write()
		}},
		"it hands over and takes back": {2, func(w *world, write func()) {
			place(w, 2, 1, 3)
			write()
			place(w, 1, 2, 3)
		}},
		"it restarts": {2, func(w *world, write func()) {
			write()
			w.start(1, w.kill(1), 2)
			w.waitUntilPlaced(10 * time.Second)
		}},
		"it is unreachable": {2, func(w *world, write func()) {
			write()
			w.isolate(1, true)
		}},
		"it is deposed unawares": {1, func(w *world, write func()) {
			w.isolate(1, true)
			write()
			w.net.cut(1, false)
			raft := w.node(1).raft
			time.AfterFunc(time.Second, func() { raft.cut(false) })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, shape{partitions: 2, replicas: 3, nodes: 4})
				defer w.close()
				place(w, 1, 2, 3)

				keys := []string{w.keyIn(0), w.keyIn(1)}
				write := func(value string) {
					lines := []txn.Operation{putLine(keys[0], value), putLine(keys[1], value)}
					if _, err := w.node(3).Transact(t.Context(), &txn.Request{Operations: lines}); err != nil {
						t.Fatal(err)
					}
				}
				write("old")

				s, err := w.node(c.coordinator).NewSession(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				disturb := func() { c.disturb(w, func() { write("new") }) }
				resp, err := txn.Execute(&slowFirstLook{s, disturb}, &txn.Request{Operations: getLines(keys...)})
				if err != nil || string(resp.Results[0].Value) != "new" || string(resp.Results[1].Value) != "new" {
					t.Errorf("got %+v, %v", resp, err)
				}
			})
		})
	}
}
